package main

import (
	"context"
	"fmt"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

// ownError is an error of the program. The library cannot cure it, unless it comes with another error.
type ownError string

func (e ownError) Error() string { return string(e) }

// result returns the result that the command `end` asks for.
func (c command) result() error {
	switch c.With {
	case "own_error":
		return ownError(c.Text)
	case "curable_error":
		return fmt.Errorf("%w: %w", ownError(c.Text), folkmoot.ErrGrantLost)
	case "cancellation":
		return fmt.Errorf("%w: %w", ownError(c.Text), context.Canceled)
	}
	return nil
}

// serveScripted runs the command `serve`: a service whose work ends when and how the suite commands it.
func serveScripted(ctx context.Context, client *folkmoot.Client, c command) error {
	results := make(chan error, 1)
	objects.Store(c.ID, results)
	work := func(ctx context.Context, facts fields) error {
		c.event("work", facts)
		defer c.event("returning", fields{})
		select {
		case result := <-results:
			return result
		case <-ctx.Done():
			c.event("stop", fields{})
		}
		if c.Obeys {
			return nil
		}
		return <-results
	}
	spec := folkmoot.MemberSpec{Address: "w.example:9000"}
	switch c.Service {
	case "lead":
		candidate := folkmoot.Candidate{Mount: c.Mount, Name: c.Name, ID: c.Name}
		return client.Lead(ctx, candidate, func(ctx context.Context, l *folkmoot.Leadership) error {
			return work(ctx, fields{"session": l.Session().ID(), "guard": l.Guard().Path, "token": l.Token()})
		})
	case "consume":
		consumer := folkmoot.Consumer{Mount: c.Mount, Name: c.Name, AckTimeout: c.Timeout * time.Millisecond}
		return client.Consume(ctx, consumer, func(ctx context.Context, d *folkmoot.Delivery) error {
			return work(ctx, fields{"session": d.Session().ID(), "guard": d.Guard().Path, "token": d.Token(), "item": d.Item})
		})
	case "join":
		return client.Join(ctx, c.Group, c.Name, spec)
	}
	return client.Run(ctx, func(ctx context.Context, s *folkmoot.Session) error {
		if c.Group == "" {
			return work(ctx, fields{"session": s.ID()})
		}
		member, err := folkmoot.NewGroup(s, c.Group).Join(ctx, c.Name, spec)
		if err != nil {
			return err
		}
		if err := work(ctx, fields{"session": s.ID()}); err != nil {
			return err
		}
		return member.Leave(context.Background())
	})
}
