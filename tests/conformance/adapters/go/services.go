package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

// ofClient runs the commands that need no session of the adapter.
func ofClient(ctx context.Context, c command) (fields, error) {
	client := stored[*folkmoot.Client]("client")
	switch c.Op {
	case "session":
		session, err := client.Session(ctx)
		if err != nil {
			return nil, err
		}
		objects.Store(c.ID, session)
		return fields{"session": session.ID()}, nil
	case "cache":
		return c.keep(client.Cache(ctx, c.Path))
	case "cached":
		cache := stored[*folkmoot.Cache](c.Of)
		node, _ := cache.Get(c.Path)
		return fields{"data": string(node.Data), "age_ms": cache.Age().Milliseconds()}, nil
	case "discover":
		return c.keep(client.Discover(ctx, c.Group))
	case "discovered":
		discovery, ids := stored[*folkmoot.Discovery](c.Of), []string{}
		for _, member := range discovery.Members() {
			ids = append(ids, member.ID)
		}
		return fields{"members": ids, "age_ms": discovery.Age().Milliseconds()}, nil
	case "client_router":
		return c.keep(client.Router(ctx, c.Group))
	case "run", "lead", "consume":
		return fields{}, serve(ctx, client, c)
	case "serve":
		return fields{}, serveScripted(ctx, client, c)
	case "end":
		stored[chan error](c.Of) <- c.result()
		return fields{}, nil
	case "close_client":
		return fields{}, client.Close()
	case "finish":
		close(stored[chan struct{}](c.Of))
		return fields{}, nil
	}
	return nil, fmt.Errorf("unknown operation %q", c.Op)
}

func serve(ctx context.Context, client *folkmoot.Client, c command) error {
	finish, timeout := make(chan struct{}), c.Timeout*time.Millisecond
	objects.Store(c.ID, finish)
	workOn := func(delivery *folkmoot.Delivery) {
		c.event("work", fields{"item": delivery.Item, "attempt": delivery.Attempt})
		<-finish
	}
	switch c.Op {
	case "lead":
		candidate := folkmoot.Candidate{Mount: c.Mount, Name: c.Name, ID: c.Candidate}
		return client.Lead(ctx, candidate, func(ctx context.Context, leadership *folkmoot.Leadership) error {
			if c.Data != "" {
				if err := leadership.Proclaim(ctx, c.Data); err != nil {
					return err
				}
			}
			c.event("work", fields{"token": leadership.Token(), "session": leadership.Session().ID()})
			<-ctx.Done()
			c.event("stop", fields{})
			<-finish
			return nil
		})
	case "consume":
		consumer := folkmoot.Consumer{Mount: c.Mount, Name: c.Name, AckTimeout: timeout}
		return client.Consume(ctx, consumer, func(ctx context.Context, delivery *folkmoot.Delivery) error {
			workOn(delivery)
			c.event("returning", fields{"stopped": ctx.Err() != nil})
			if int64(delivery.Attempt) <= c.Failures {
				return errors.New("the case has asked for a failure")
			}
			return nil
		})
	}
	return client.Run(ctx, func(ctx context.Context, s *folkmoot.Session) error {
		for {
			delivery, err := folkmoot.NewQueue(s, c.Mount, c.Name).Take(ctx, folkmoot.WithAckTimeout(timeout))
			if err != nil {
				return err
			}
			workOn(delivery)
			if err := delivery.Ack(ctx); err != nil {
				return err
			}
		}
	})
}
