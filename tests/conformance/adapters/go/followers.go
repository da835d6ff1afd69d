package main

import (
	"context"
	"errors"
	"slices"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

// followerArguments belong to the commands about the followers of an owned partition.
type followerArguments struct {
	Known            uint64
	Ticket           string
	Patience         time.Duration `json:"patience_ms"`
	Failing, Hanging []string
}

// assignment returns the last assignment of a partition, or nil.
func (o *owning) assignment(id folkmoot.PartitionID) *folkmoot.Partition {
	last, _ := o.assignments.Load(id)
	partition, _ := last.(*folkmoot.Partition)
	return partition
}

func describeFollower(it folkmoot.Follower) fields {
	return fields{"member": it.Member, "address": it.Address, "incarnation": it.Incarnation, "copies": it.IsCopying()}
}

func (c command) listed(followers folkmoot.Followers, err error) (fields, error) {
	if errors.Is(err, folkmoot.ErrNotOwner) {
		return fields{"followers": nil}, nil
	}
	objects.Store(c.ID, followers)
	list := []fields{}
	for _, follower := range followers.List {
		list = append(list, describeFollower(follower))
	}
	facts := fields{"token": followers.Token, "list": list, "min_replicas": followers.MinReplicas, "enough": followers.AreEnough()}
	return fields{"followers": facts}, err
}

func ofFollowers(ctx context.Context, c command) (fields, error) {
	o := stored[*owning](c.Of)
	partition := o.assignment(*c.Partition)
	switch c.Op {
	case "followers":
		if partition == nil {
			return fields{"followers": nil}, nil
		}
		return c.listed(partition.Followers())
	case "followers_changed":
		return c.listed(partition.WaitForFollowers(ctx, stored[folkmoot.Followers](c.Known)))
	case "admit_copy":
		follower, err := o.AdmitCopy(ctx, *c.Partition, c.Ticket)
		return fields{"follower": describeFollower(follower)}, err
	case "withdraw":
		followers, err := partition.Followers()
		if err != nil {
			return nil, err
		}
		named := slices.IndexFunc(followers.List, func(it folkmoot.Follower) bool { return it.Member == c.Member })
		return fields{}, partition.Withdraw(ctx, followers.List[named])
	}
	return fields{}, partition.Replicate(ctx, c.send, folkmoot.WithPatience(c.Patience*time.Millisecond))
}

func (c command) send(ctx context.Context, follower folkmoot.Follower) error {
	c.event("send", fields{"member": follower.Member})
	if slices.Contains(c.Hanging, follower.Member) {
		<-ctx.Done()
		return ctx.Err()
	}
	if slices.Contains(c.Failing, follower.Member) {
		return errors.New("the case has asked for a failure")
	}
	return nil
}
