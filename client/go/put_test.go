package folkmoot

import "testing"

func (m *mock) put() func(*testing.T) (Result, error) {
	return Async(func() (Result, error) { return m.Put(background, "/a", []byte("x")) })
}

// expectPutInSteps expects the requests of a put that finds no node, with the numbers from first on.
func (m *mock) expectPutInSteps(first int) {
	m.t.Helper()
	m.expect(first, `PUT /v1/nodes/a {"data":"x"}`).reply(404, refusal(ErrNoNode, false, false))
	m.expect(first+1, "POST /v1/nodes/a").reply(200, "{}")
}

func TestAPutTakesStepsAtAnEarlierServerOrLeader(t *testing.T) {
	m := newMock(t, 1)
	result := m.put()
	m.expect(1, "?create=true").respond(400, refusal(ErrBadArguments, false, false))
	m.expectPutInSteps(1)
	Must(result(t))

	result = m.put()
	m.expect(3, "?create=true").reply(409, refusal(ErrUpgradeNeeded, false, false))
	m.expectPutInSteps(4)
	Must(result(t))
}

func TestAnUncertainPutTakesStepsOnlyIfItsNumberHadNoEffect(t *testing.T) {
	m := newMock(t, 1)
	m.answersBeats.Store(true)
	result := m.put()
	m.expect(1, "?create=true").drop()
	m.expect(1, "?create=true").respond(400, refusal(ErrBadArguments, false, false))
	m.expect(1, "check").reply(409, refusal(ErrMultiRefused, false, false))
	m.expectPutInSteps(2)
	Must(result(t))

	result = m.put()
	m.expect(4, "?create=true").drop()
	m.expect(4, "?create=true").respond(400, refusal(ErrBadArguments, false, false))
	m.expect(4, "check").respond(409, refusal(ErrNumberReused, false, false))
	Is(t, second(result(t)), ErrOutcomeUnknown)

	// A server that has not seen the put returns the reply to it.
	result = m.put()
	m.expect(5, "?create=true").drop()
	m.expect(5, "?create=true").respond(400, refusal(ErrBadArguments, false, false))
	m.expect(5, "check").reply(200, `{"zxid":9}`)
	Is(t, second(result(t)), ErrOutcomeUnknown)
	m.put()
	m.expect(6, "?create=true")
}

func TestAnEarlierServerRefusesOnlyTheNewKindsOfTransactions(t *testing.T) {
	m := newMock(t, 1)
	result := Async(m.Txn(background).Then(OpGet("/a")).Commit)
	m.expect(1, "get").respond(400, refusal(ErrBadRequest, false, false))
	Is(t, second(result(t)), ErrUpgradeNeeded)

	result = Async(m.Txn(background).Then(OpCheck("/a")).Commit)
	m.expect(1, `multi {"operations":[{"op":"check","path":"/a"}]}`).reply(200, `{"results":[{"path":"/a"}]}`)
	Equal(t, Must(result(t)).Succeeded, true)
}

func second[T any](_ T, err error) error { return err }
