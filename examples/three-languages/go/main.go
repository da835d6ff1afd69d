// A worker in Go. It shares a partition map with the workers in Rust and Python.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

func main() {
	log.SetFlags(0)
	if err := run(os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(arguments []string) error {
	if len(arguments) < 1 || len(arguments) > 2 {
		return errors.New("usage: worker ID [SESSION_TIMEOUT_SECONDS]")
	}
	id := arguments[0]
	config, err := folkmoot.ConfigFromEnvironment()
	if err != nil {
		return err
	}
	if len(arguments) == 2 {
		if config.SessionTimeout, err = time.ParseDuration(arguments[1] + "s"); err != nil {
			return err
		}
	}
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, os.Interrupt, syscall.SIGTERM)
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()
	go func() {
		<-signals
		fmt.Println(id, "stopping")
		shutDown()
	}()

	client, err := folkmoot.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	settings, err := client.Cache(ctx, "/settings")
	if err != nil {
		return err
	}
	return client.Run(ctx, func(ctx context.Context, session *folkmoot.Session) error {
		return work(ctx, session, settings, id)
	})
}

// work owns partitions for as long as one session lasts.
func work(ctx context.Context, session *folkmoot.Session, settings *folkmoot.Cache, id string) error {
	me, err := folkmoot.NewGroup(session, "workers").Join(ctx, id, folkmoot.MemberSpec{Address: id + ".example:9000"})
	if err != nil {
		return err
	}
	owner, err := me.Own(ctx, folkmoot.Handler{Serve: func(p *folkmoot.Partition) { serve(session, settings, id, p) }})
	if err != nil {
		return err
	}

	select {
	case <-owner.Done():
		return owner.Err()
	case <-ctx.Done():
		return me.Leave(context.Background())
	}
}

// serve runs while the worker owns a partition. The next owner begins when it has returned.
func serve(session *folkmoot.Session, settings *folkmoot.Cache, id string, partition *folkmoot.Partition) {
	fmt.Println(id, "assigned", partition.ID, partition.Token())
	entry := fmt.Appendf(nil, "%s %d %d", id, partition.ID, partition.Token())
	prefix := "entry-"
	if node, exists := settings.Get("/settings/prefix"); exists {
		prefix = string(node.Data)
	}
	// The guard refuses the write if another worker has become the owner in the meantime.
	_, err := session.Create(partition.Lease(), "/handovers/"+prefix, entry,
		folkmoot.WithSequential(), folkmoot.WithGuard(partition.Guard()))
	if err != nil {
		log.Println(id, "cannot record its partition:", err)
	}

	<-partition.Done()
	if cause := context.Cause(partition); errors.Is(cause, folkmoot.ErrRevoked) || errors.Is(cause, folkmoot.ErrMemberLeft) {
		fmt.Println(id, "revoked", partition.ID)
	} else {
		fmt.Println(id, "lost", partition.ID)
	}
}
