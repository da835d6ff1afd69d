package folkmoot_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "github.com/folkmoot/folkmoot/client/go"
)

// keeper is a member of a store. It uses Own, which ignores idle replicas.
type keeper struct {
	*Owner
	member *Member
	served chan served
	// Each Prepare passes on its preparation, and waits for proceed unless isPrompt is set.
	preparing chan preparation
	proceed   chan struct{}
	isPrompt  atomic.Bool
	following chan PartitionID
	dropped   chan PartitionID
}

// served is a partition, and its followers as of the beginning of Serve.
type served struct {
	*Partition
	first Followers
	err   error
}

type preparation struct {
	Preparation
	id PartitionID
}

// storeMap creates a map without a policy, so that its first member stays the owner.
func storeMap(t *testing.T, settings string) string {
	group := strings.ReplaceAll(t.Name(), "/", ".") + fmt.Sprint(time.Now().UnixNano())
	group = group[max(len(group)-48, 0):]
	command := "partition create " + group + " --policy none --readiness true --prepare-timeout 3600 " + settings
	server(t).Run(t, strings.Fields(command)...)
	return group
}

func joinStore(t *testing.T, config Config, group, id string, isPrompt bool) *keeper {
	const room = 64
	k := &keeper{
		served: make(chan served, room), preparing: make(chan preparation, room), proceed: make(chan struct{}, room),
		following: make(chan PartitionID, room), dropped: make(chan PartitionID, room),
	}
	k.isPrompt.Store(isPrompt)
	config.SessionTimeout = Patience
	k.member = Must(NewGroup(open(t, config), group).Join(ctx, id, MemberSpec{Address: id + ":1"}))
	k.Owner = Must(k.member.Own(ctx, Handler{
		Prepare: func(ctx context.Context, id PartitionID, _ Keys) error {
			it, _ := PreparationFrom(ctx)
			isPrompt := k.isPrompt.Load()
			if k.preparing <- (preparation{it, id}); !isPrompt {
				select {
				case <-k.proceed:
				case <-ctx.Done():
				}
			}
			return nil
		},
		Serve: func(p *Partition) {
			first, err := p.Followers()
			k.served <- served{p, first, err}
		},
		Follow: func(id PartitionID, _ Keys) { k.following <- id },
		Drop:   func(id PartitionID, _ Keys) { k.dropped <- id },
	}))
	return k
}

// awaitFollowers waits for a list such as "b c*", in which c copies.
func awaitFollowers(t *testing.T, p *Partition, expected string) (followers Followers) {
	t.Helper()
	for limited := patient(t); ; {
		next, err := p.WaitForFollowers(limited, followers)
		if err != nil {
			t.Fatalf("the followers are %v, expected %q: %v", followers, expected, err)
		}
		followers = next
		var names []string
		for _, follower := range followers.List {
			names = append(names, follower.Member+map[bool]string{true: "*"}[follower.IsCopying()])
		}
		if slices.Sort(names); strings.Join(names, " ") == expected {
			return followers
		}
	}
}

// hangingAt returns a function for Replicate that never reaches these members.
func hangingAt(members ...string) func(context.Context, Follower) error {
	return func(ctx context.Context, to Follower) error {
		if slices.Contains(members, to.Member) {
			<-ctx.Done()
			return ctx.Err()
		}
		return nil
	}
}

var impatient, neverWithdrawing = WithPatience(time.Millisecond), WithPatience(time.Hour)

func TestFollowersAreListedBeforeTheirCopiesAndUntilTheyLeave(t *testing.T) {
	config, group := server(t).Config(), storeMap(t, "--ranges 1 --replicas 2")
	a := joinStore(t, config, group, "a", true)
	p := Receive(t, a.served)
	Is(t, p.err, nil)
	Equal(t, p.first, Followers{Token: p.Token(), MinReplicas: 2})
	Equal(t, Receive(t, a.preparing).Ticket, "")
	Is(t, p.Replicate(ctx, hangingAt()), ErrTooFewReplicas)

	b := joinStore(t, config, group, "b", false)
	ticket := Receive(t, b.preparing).Ticket
	copying := awaitFollowers(t, p.Partition, "b*")
	admitted := Must(a.AdmitCopy(ctx, p.ID, ticket))
	Equal(t, copying.List, []Follower{admitted})
	Equal(t, admitted.Address, "b:1")
	Equal(t, ticket, fmt.Sprintf("%d.%d.%d", p.Token(), admitted.Preparation, b.member.Incarnation()))
	Equal(t, copying.AreEnough(), false)

	b.proceed <- struct{}{}
	ready := awaitFollowers(t, p.Partition, "b")
	Equal(t, ready.AreEnough(), true)
	Is(t, errorOf(a.AdmitCopy(ctx, p.ID, ticket)), ErrNoAnswer)
	var attempts atomic.Int64
	Is(t, p.Replicate(ctx, func(context.Context, Follower) error {
		if attempts.Add(1) < 3 {
			return errors.New("the connection is broken")
		}
		return nil
	}, neverWithdrawing), nil)
	Equal(t, attempts.Load(), 3)

	server(t).Run(t, "partition", "configure", group, "--min-replicas", "1")
	Equal(t, Must(p.WaitForFollowers(patient(t), ready)), Followers{Token: p.Token(), List: ready.List, MinReplicas: 1})

	// The write waits for b until its membership ends.
	Is(t, p.Replicate(patient(t), func(ctx context.Context, _ Follower) error {
		go b.member.Leave(context.Background())
		<-ctx.Done()
		return ctx.Err()
	}, neverWithdrawing), nil)
	Equal(t, len(Must(p.Followers()).List), 0)
}

func TestAHangingFollowerIsWithdrawnKeepsItsDataAndCatchesUp(t *testing.T) {
	config := server(t).Config()
	polling := config
	polling.Endpoints = []string{withoutSync(t, server(t).URL)}
	for name, hanging := range map[string]Config{"loop": config, "polls": polling} {
		t.Run(name, func(t *testing.T) {
			group := storeMap(t, "--ranges 1 --replicas 3")
			a := joinStore(t, config, group, "a", true)
			p := Receive(t, a.served)
			joinStore(t, config, group, "b", true)
			awaitFollowers(t, p.Partition, "b")
			c := joinStore(t, hanging, group, "c", true)
			Receive(t, c.following)
			first := Receive(t, c.preparing)
			awaitFollowers(t, p.Partition, "b c")
			c.isPrompt.Store(false)

			each(t, 50, func(int) error {
				// Only c may be late, even on a busy machine.
				return p.Replicate(patient(t), hangingAt("c"), WithPatience(time.Second))
			})
			for again := Receive(t, c.preparing); ; again = Receive(t, c.preparing) {
				Equal(t, again.Data, DataBehind)
				Equal(t, again.Ticket != first.Ticket, true)
				// A late one of those writes can have withdrawn this preparation too.
				if _, err := a.AdmitCopy(ctx, p.ID, again.Ticket); err == nil {
					break
				}
			}
			c.isPrompt.Store(true)
			c.proceed <- struct{}{}
			Receive(t, c.following)
			awaitFollowers(t, p.Partition, "b c")
			Equal(t, len(c.dropped), 0)
		})
	}
}

func TestAFollowerThatThePartitionNeedsIsNotWithdrawn(t *testing.T) {
	config, group := server(t).Config(), storeMap(t, "--ranges 1 --replicas 2")
	p := Receive(t, joinStore(t, config, group, "a", true).served)
	joinStore(t, config, group, "b", true)
	followers := awaitFollowers(t, p.Partition, "b")
	Is(t, p.Withdraw(ctx, followers.List[0]), ErrTooFewReplicas)
	Is(t, p.Withdraw(ctx, Follower{Member: "a"}), ErrBadArguments)
	Is(t, p.Replicate(patient(t), hangingAt("b"), impatient), ErrTooFewReplicas)
	Equal(t, Must(p.Followers()), followers)
}

func TestAFollowerThatJoinsDuringAWriteGetsIt(t *testing.T) {
	config, group := server(t).Config(), storeMap(t, "--ranges 1 --replicas 3")
	p := Receive(t, joinStore(t, config, group, "a", true).served)
	joinStore(t, config, group, "b", true)
	awaitFollowers(t, p.Partition, "b")
	begun, reachedC := make(chan struct{}), make(chan struct{})
	reachC := sync.OnceFunc(func() { close(reachedC) })
	write := Async(func() (any, error) {
		return nil, p.Replicate(patient(t), func(_ context.Context, to Follower) error {
			if to.Member == "c" {
				reachC()
			} else {
				close(begun)
			}
			<-reachedC
			return nil
		}, neverWithdrawing)
	})
	Receive(t, begun)
	joinStore(t, config, group, "c", false)
	Is(t, errorOf(write(t)), nil)
}

func TestAFormerOwnerHasNoFollowersAndAcknowledgesNoWrite(t *testing.T) {
	config, group := server(t).Config(), storeMap(t, "--ranges 1 --replicas 2")
	a := joinStore(t, config, group, "a", true)
	p := Receive(t, a.served)
	b := joinStore(t, config, group, "b", true)
	ticket := Receive(t, b.preparing).Ticket
	followers := awaitFollowers(t, p.Partition, "b")
	begun := make(chan struct{})
	write := Async(func() (any, error) {
		return nil, p.Replicate(patient(t), func(context.Context, Follower) error {
			close(begun)
			<-p.Lease().Done()
			return nil
		}, neverWithdrawing)
	})
	Receive(t, begun)
	server(t).Run(t, "partition", "move", group, fmt.Sprint(p.ID), "b", "a")
	next := Receive(t, b.served)
	Equal(t, next.first.List, []Follower{{Member: "a", Address: "a:1", Incarnation: a.member.Incarnation()}})

	Is(t, errorOf(write(t)), ErrNotOwner)
	Is(t, errorOf(p.Followers()), ErrNotOwner)
	Is(t, errorOf(p.WaitForFollowers(ctx, followers)), ErrNotOwner)
	Is(t, p.Withdraw(ctx, followers.List[0]), ErrNotOwner)
	Is(t, errorOf(b.AdmitCopy(ctx, p.ID, ticket)), ErrNotOwner)
	// The cluster refuses a process that has not noticed its loss.
	Is(t, WithdrawUnchecked(p.Partition, followers.List[0]), ErrNotOwner)
}

func TestAQueuedReplicaIsKeptUntilItFailsOrIsGivenBack(t *testing.T) {
	config := server(t).Config()
	for name, decline := range map[string]func(*Owner, PartitionID){"fail": (*Owner).Fail, "give-back": (*Owner).GiveBack} {
		t.Run(name, func(t *testing.T) {
			// The owner has two slots. Among three members, one receiver gets only one of them.
			group := storeMap(t, "--ranges 2 --replicas 2 --max-moves-per-member 2")
			a := joinStore(t, config, group, "a", true)
			copied, queued := Receive(t, a.served), Receive(t, a.served)
			b := joinStore(t, config, group, "b", true)
			for range 2 {
				Receive(t, b.preparing)
				Receive(t, b.following)
			}
			awaitFollowers(t, queued.Partition, "b")
			joinStore(t, config, group, "c", true)
			b.isPrompt.Store(false)
			b.Unready(copied.ID)
			Equal(t, Receive(t, b.preparing).id, copied.ID)
			b.Unready(queued.ID)
			awaitFollowers(t, queued.Partition, "")
			Equal(t, len(b.dropped)+len(b.preparing), 0)

			decline(b.Owner, queued.ID)
			reader := open(t, config)
			Eventually(t, "the decline", func() bool { return Must(reader.Exists(ctx, "/folkmoot/groups/"+group+"/declined")) != nil })
			b.isPrompt.Store(true)
			b.proceed <- struct{}{}
			awaitFollowers(t, queued.Partition, "c")
			// A member that has failed can lose its other replica first.
			if Receive(t, b.dropped) != queued.ID {
				Equal(t, Receive(t, b.dropped), queued.ID)
			}
		})
	}
}

func TestASessionThatPollsHasNoFollowers(t *testing.T) {
	config, group := server(t).Config(), storeMap(t, "--ranges 1")
	config.Endpoints = []string{withoutSync(t, server(t).URL)}
	a := joinStore(t, config, group, "a", true)
	p := Receive(t, a.served)
	Is(t, p.err, ErrUpgradeNeeded)
	Is(t, errorOf(p.WaitForFollowers(ctx, Followers{})), ErrUpgradeNeeded)
	Is(t, p.Withdraw(ctx, Follower{Member: "b"}), ErrUpgradeNeeded)
	Is(t, p.Replicate(ctx, hangingAt()), ErrUpgradeNeeded)
	Is(t, errorOf(a.AdmitCopy(ctx, p.ID, fmt.Sprintf("%d.1.1", p.Token()))), ErrUpgradeNeeded)
}

func TestClusterIDIsThatOfTheCommandLine(t *testing.T) {
	client := Must(New(server(t).Config()))
	defer client.Close()
	id := Must(client.ClusterID(ctx))
	Equal(t, id != "" && strings.Contains(server(t).Run(t, "--output=json", "cluster", "status"), `"`+id+`"`), true)
}
