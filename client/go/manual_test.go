package folkmoot_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
	"github.com/folkmoot/folkmoot/client/go/folkmoottest"
)

// blocks returns the code of the manual's pages in one language, beginning with the page on Go.
func blocks(language string) (found []string) {
	for _, name := range []string{"go", "sessions", "grants", "watches"} {
		page := folkmoot.Must(os.ReadFile("../../docs/use/" + name + ".md"))
		for _, rest := range strings.Split(string(page), "```"+language+"\n")[1:] {
			found = append(found, strings.Split(rest, "```")[0])
		}
	}
	return found
}

func TestTheProgramOfTheManualRunsInItsOwnModule(t *testing.T) {
	root := t.TempDir()
	module := filepath.Join(root, "hello")
	program := strings.ReplaceAll(blocks("go")[0], "http://127.0.0.1:7201", server(t, "lock").URL)
	folkmoot.Is(t, errors.Join(
		os.Symlink(folkmoot.Must(filepath.Abs("../..")), filepath.Join(root, "folkmoot")),
		os.Mkdir(module, 0o700),
		os.WriteFile(filepath.Join(module, "main.go"), []byte(program), 0o600),
	), nil)
	shell := exec.Command("sh", "-ec", blocks("sh")[0])
	shell.Dir, shell.Env = module, append(os.Environ(), "GOPROXY=off")
	if output, err := shell.CombinedOutput(); err != nil || !strings.Contains(string(output), "created /report-0") {
		t.Fatalf("%v: %s", err, output)
	}
}

func TestTheOtherExamplesOfTheManualAreInThisFile(t *testing.T) {
	words := func(text string) string { return strings.Join(strings.Fields(text), " ") }
	source, examples := words(string(folkmoot.Must(os.ReadFile("manual_test.go")))), blocks("go")[1:]
	folkmoot.Equal(t, len(examples), 14)
	for _, example := range examples {
		if !strings.Contains(source, words(example)) {
			t.Errorf("no test runs:\n%s", example)
		}
	}
}

func transact(ctx context.Context, session *folkmoot.Session) error {
	_, err := session.Txn(ctx).Then(
		folkmoot.OpCheck("/config", folkmoot.WithVersion(0)),
		folkmoot.OpSet("/config", []byte("red")),
	).Commit()
	switch {
	case errors.Is(err, folkmoot.ErrBadVersion):
		fmt.Println("somebody else has changed it")
	case errors.Is(err, folkmoot.ErrOutcomeUnknown):
		fmt.Println("it may have taken effect")
	case err != nil:
		return err
	}
	return nil
}

func printTree(ctx context.Context, session *folkmoot.Session) error {
	tree, err := session.GetTree(ctx, "/app")
	if err != nil {
		return err
	}
	for _, node := range tree.Nodes {
		fmt.Printf("%s = %s\n", node.Path, node.Data)
	}
	return nil
}

func compareAndSet(ctx context.Context, session *folkmoot.Session, node folkmoot.Node) error {
	result, err := session.Txn(ctx).
		When(folkmoot.CmpMzxid(node.Path, folkmoot.IsEqual, node.Stat.Mzxid)).
		Then(folkmoot.OpPut(node.Path, []byte("green"))).
		Else(folkmoot.OpGet(node.Path)).
		Commit()
	if err != nil {
		return err
	}
	if present := result.Node(node.Path); !result.Succeeded && present != nil {
		fmt.Printf("somebody else has written %s\n", present.Data)
	}
	return nil
}

func follow(ctx context.Context, session *folkmoot.Session) error {
	watch, err := session.Watch(ctx, "/config", folkmoot.WithSnapshot(), folkmoot.WithData())
	if err != nil {
		return err
	}
	defer watch.Close()
	for event := range watch.Events() {
		for _, change := range event.Changes {
			fmt.Printf("%s %s %s\n", change.Path, change.Kind, change.Data)
		}
	}
	return watch.Err()
}

func serve(ctx context.Context, session *folkmoot.Session, await func(*folkmoot.Owner)) error {
	shards := folkmoot.NewGroup(session, "shards")
	me, err := shards.Join(ctx, "w1", folkmoot.MemberSpec{Address: "10.0.0.7:9000"})
	if err != nil {
		return err
	}
	defer me.Leave(context.Background())
	owner, err := me.Own(ctx, folkmoot.Handler{Serve: func(partition *folkmoot.Partition) {
		fmt.Println("serving", partition.ID)
		<-partition.Done()
		fmt.Println("flushing", partition.ID) // within partition.Lease()
	}})
	if err != nil {
		return err
	}
	await(owner)
	router, err := shards.Router(ctx)
	if err != nil {
		return err
	}
	defer router.Close()
	if route, ok := router.Route("user:17"); ok && route.Owner != nil {
		fmt.Println("send it to", route.Owner.Address)
	}
	return nil
}

func copyServices(ctx context.Context, session *folkmoot.Session) error {
	watch, err := session.Watch(ctx, "/services", folkmoot.WithRecursive(), folkmoot.WithData(), folkmoot.WithSnapshot())
	if err != nil {
		return err
	}
	defer watch.Close()
	for event := range watch.Events() {
		fmt.Println(event.IsSnapshot, event.Changes)
	}
	return watch.Err()
}

func TestTheExamplesOfTheManualPrintWhatTheyShould(t *testing.T) {
	session := server(t).Session(t)
	file, stdout := folkmoot.Must(os.Create(filepath.Join(t.TempDir(), "printed"))), os.Stdout
	os.Stdout = file
	defer func() { os.Stdout = stdout; file.Close() }()
	printed := func(text string) {
		t.Helper()
		folkmoot.Eventually(t, text, func() bool { return strings.Contains(string(folkmoot.Must(os.ReadFile(file.Name()))), text) })
	}

	folkmoot.Must(session.Create(ctx, "/config", []byte("blue")))
	limited, cancel := context.WithCancel(ctx)
	following := folkmoot.Async(func() (bool, error) { return true, follow(limited, session) })
	printed("/config is blue\n")
	folkmoot.Is(t, errors.Join(transact(ctx, session), transact(ctx, session)), nil)
	printed("/config set red\n")
	printed("somebody else has changed it\n")
	cancel()
	folkmoot.Is(t, errorOf(following(t)), context.Canceled)

	folkmoot.Must(session.Create(ctx, "/services", nil))
	copying, stopCopying := context.WithCancel(ctx)
	copied := folkmoot.Async(func() (bool, error) { return true, copyServices(copying, session) })
	printed("true [{/services is ")
	folkmoot.Must(session.Create(ctx, "/services/a", nil))
	printed("false [{/services/a created ")
	stopCopying()
	folkmoot.Is(t, errorOf(copied(t)), context.Canceled)

	folkmoot.Must(session.Put(ctx, "/app/colour", []byte("red"), folkmoot.WithParents()))
	node := folkmoot.Must(session.Get(ctx, "/app/colour"))
	folkmoot.Is(t, errors.Join(compareAndSet(ctx, session, node), compareAndSet(ctx, session, node), printTree(ctx, session)), nil)
	printed("somebody else has written green\n/app = \n/app/colour = green\n")

	server(t).Run(t, "partition", "create", "shards", "--ranges", "1")
	folkmoot.Is(t, serve(ctx, session, func(owner *folkmoot.Owner) {
		printed("serving 0\n")
		folkmoot.Equal(t, owner.PartitionOf("user:17").ID, 0)
	}), nil)
	printed("send it to 10.0.0.7:9000\nflushing 0\n")
}

func withSession(ctx context.Context, work func(context.Context, *folkmoot.Session) error) error {
	config, err := folkmoot.ConfigFromEnvironment()
	if err != nil {
		return err
	}
	client, err := folkmoot.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	session, err := client.NewSession(ctx)
	if err != nil {
		return err
	}
	return work(ctx, session)
}

func reportLast(ctx context.Context, session *folkmoot.Session) error {
	grant, err := folkmoot.NewLock(session, folkmoot.Locks, "nightly-report").Acquire(ctx)
	if err != nil {
		return err
	}
	_, err = session.Set(grant, "/reports/last", []byte("today"), folkmoot.WithGuard(grant.Guard()))
	return errors.Join(err, grant.Release(ctx))
}

func reportSales(ctx context.Context, session *folkmoot.Session) error {
	waiting, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	grant, err := folkmoot.NewLock(session, folkmoot.Locks, "nightly-report").Acquire(waiting)
	if err != nil {
		return err
	}
	_, err = session.Put(grant, "/reports/sales", []byte("today"), folkmoot.WithGuard(grant.Guard()))
	return errors.Join(err, grant.Release(ctx))
}

func TestTheHoldersOfTheManualWriteTheirReports(t *testing.T) {
	for _, name := range []string{"CONTEXT", "CA", "CERTIFICATE", "KEY", "TOKEN"} {
		t.Setenv("FOLKMOOT_"+name, "")
	}
	t.Setenv("FOLKMOOT_ENDPOINTS", server(t, "lock").URL)
	observer := server(t).Session(t)
	folkmoot.Must(observer.Put(ctx, "/reports/last", nil, folkmoot.WithParents()))
	folkmoot.Is(t, errors.Join(withSession(ctx, reportLast), withSession(ctx, reportSales)), nil)
	for _, path := range []string{"/reports/last", "/reports/sales"} {
		folkmoot.Equal(t, string(folkmoot.Must(observer.Get(ctx, path)).Data), "today")
	}
}

func invoices(client *folkmoot.Client) http.HandlerFunc {
	write := func(ctx context.Context) error {
		grant, err := client.Lock(ctx, folkmoot.Locks, "invoices")
		if err != nil {
			return err
		}
		defer grant.Release(ctx)
		_, err = grant.Session().Put(grant, "/invoice", []byte("sent"), folkmoot.WithGuard(grant.Guard()))
		return err
	}
	return func(w http.ResponseWriter, r *http.Request) {
		if err := write(r.Context()); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		}
	}
}

func TestTheWebServiceOfTheManualOutlivesItsSession(t *testing.T) {
	client := newClient(t, server(t, "lock").Config())
	web := httptest.NewServer(invoices(client))
	defer web.Close()
	succeeds := func() bool {
		response := folkmoot.Must(web.Client().Post(web.URL, "", nil))
		defer response.Body.Close()
		return response.StatusCode == http.StatusOK
	}
	folkmoot.Equal(t, succeeds(), true)
	expire(t, folkmoot.Must(client.Session(ctx)))
	folkmoot.Equal(t, succeeds(), true)
}

func schedule(ctx context.Context, client *folkmoot.Client) error {
	return client.Lead(ctx, folkmoot.Candidate{Name: "mailer", ID: "w1"}, func(ctx context.Context, l *folkmoot.Leadership) error {
		outbox := folkmoot.NewQueue(l.Session(), folkmoot.Queues, "outbox")
		if length, err := outbox.Length(ctx); err != nil || length.Ready > 0 {
			return err
		}
		return outbox.Put(ctx, "hello")
	})
}

func sendMail(ctx context.Context, client *folkmoot.Client, send func([]byte) error) error {
	return client.Consume(ctx, folkmoot.Consumer{Name: "outbox"}, func(_ context.Context, d *folkmoot.Delivery) error {
		return send(d.Item) // nil acknowledges the item
	})
}

func TestTheLeaderOfTheManualFeedsItsConsumer(t *testing.T) {
	client := newClient(t, server(t, "election", "queue").Config())
	running, stop := context.WithTimeout(ctx, folkmoot.Patience)
	defer stop()
	var sent string
	folkmoot.Is(t, schedule(running, client), nil)
	folkmoot.Is(t, sendMail(running, client, func(item []byte) error { sent = string(item); stop(); return nil }), nil)
	folkmoot.Equal(t, sent, `"hello"`)
}

func announce(ctx context.Context, client *folkmoot.Client) error {
	settings, err := client.Cache(ctx, "/settings")
	if err != nil {
		return err
	}
	defer settings.Close()
	zone, _ := settings.Get("/settings/zone") // reads your process's memory
	return client.Join(ctx, "frontends", "w1", folkmoot.MemberSpec{Address: "10.0.0.7:9000", Zone: string(zone.Data)})
}

func TestTheMemberOfTheManualPublishesItsSetting(t *testing.T) {
	client := newClient(t, server(t).Config())
	observer := server(t).Session(t)
	folkmoot.Must(observer.Put(ctx, "/settings/zone", []byte("north"), folkmoot.WithParents()))
	running, stop := context.WithCancel(ctx)
	defer stop()
	service := folkmoot.Async(func() (bool, error) { return true, announce(running, client) })
	frontends := folkmoot.Must(client.Discover(ctx, "frontends"))
	folkmoot.Eventually(t, "the member", func() bool { return len(frontends.Members()) == 1 })
	folkmoot.Equal(t, frontends.Members()[0].Spec.Zone, "north")
	stop()
	folkmoot.Must(service(t))
}

func TestVisits(t *testing.T) {
	server := folkmoottest.Start(t)
	server.Run(t, "mount", "add", "/visits", "counter")
	total, err := folkmoot.NewCounter(server.Session(t), "/visits").Add(context.Background(), 2)
	if err != nil || total != 2 {
		t.Fatal(total, err)
	}
}
