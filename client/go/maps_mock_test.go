package folkmoot

import "testing"

func TestAServerWithoutTheSettingsForDataNeedsAnUpgrade(t *testing.T) {
	m := newMock(t, 1)
	ensured := Async(func() (bool, error) {
		return NewGroup(m.Session, "g").EnsureMap(background, MapSpec{MinReplicas: 2})
	})
	m.expect(0, `"min_replicas":2`).respond(400, refusal(ErrBadRequest, false, false))
	m.expect(0, `{"holds_data":null}`).respond(400, refusal(ErrBadRequest, false, false))
	_, err := ensured(t)
	Is(t, err, ErrUpgradeNeeded)
}
