package folkmoot_test

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

func stayMember(ctx context.Context, client *folkmoot.Client) error {
	return client.Run(ctx, func(ctx context.Context, session *folkmoot.Session) error {
		me, err := folkmoot.NewGroup(session, "web").Join(ctx, "w1", folkmoot.MemberSpec{Address: "10.0.0.7:9000"})
		if err != nil {
			return err
		}
		<-ctx.Done()
		return me.Leave(context.Background())
	})
}

func TestTheServiceOfTheManualJoinsAgain(t *testing.T) {
	words := func(file string) string {
		return strings.Join(strings.Fields(string(folkmoot.Must(os.ReadFile(file)))), " ")
	}
	example, _, _ := strings.Cut(strings.Split(words("../../docs/use/services.md"), "```go")[1], "```")
	folkmoot.Equal(t, strings.Contains(words("service_test.go"), example), true)

	observer, client := server(t).Session(t), folkmoot.Must(folkmoot.New(server(t).Config()))
	member := func() uint64 {
		if stat := folkmoot.Must(observer.Exists(ctx, "/folkmoot/groups/web/live/w1")); stat != nil {
			return stat.EphemeralOwner
		}
		return 0
	}
	running, shutDown := context.WithCancel(ctx)
	defer shutDown()
	service := folkmoot.Async(func() (bool, error) { return true, stayMember(running, client) })
	folkmoot.Eventually(t, "the member", func() bool { return member() != 0 })
	first := member()
	server(t).Run(t, "session", "expire", fmt.Sprint(first), "--now")
	folkmoot.Eventually(t, "its next session", func() bool { return member() > first })
	shutDown()
	folkmoot.Is(t, errorOf(service(t)), nil)
	folkmoot.Equal(t, member(), 0)
}

func TestOnlyCurableErrorsRepeatTheWork(t *testing.T) {
	client := folkmoot.Must(folkmoot.New(server(t).Config()))
	results := []error{fmt.Errorf("wrapped: %w", folkmoot.ErrMemberInUse), folkmoot.ErrNotHolder, folkmoot.ErrForbidden, folkmoot.ErrBadPath, nil}
	var former *folkmoot.Session
	work := func(_ context.Context, session *folkmoot.Session) (err error) {
		folkmoot.Equal(t, former == nil || former.State() == folkmoot.Ended, true)
		former, err, results = session, results[0], results[1:]
		return err
	}
	folkmoot.Is(t, client.Run(ctx, work), folkmoot.ErrBadPath)
	folkmoot.Is(t, client.Run(ctx, work), nil)
	client.Close()
	folkmoot.Is(t, client.Run(ctx, work), folkmoot.ErrSessionEnded)
}

func TestACacheFollowsItsSubtree(t *testing.T) {
	writer, client := server(t).Session(t), folkmoot.Must(folkmoot.New(server(t).Config()))
	defer client.Close()
	folkmoot.Is(t, errorOf(client.Cache(ctx, "no slash")), folkmoot.ErrBadPath)
	cache := folkmoot.Must(client.Cache(ctx, "/cached"))
	defer cache.Close()
	folkmoot.Must(writer.Create(ctx, "/cached", []byte("red")))
	folkmoot.Receive(t, cache.Changed())
	node, _ := cache.Get("/cached")
	folkmoot.Equal(t, string(node.Data), "red")
	folkmoot.Equal(t, cache.Age(), "0s")
}
