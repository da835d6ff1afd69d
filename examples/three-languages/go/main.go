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
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	client, err := folkmoot.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	session, err := client.NewSession(ctx)
	if err != nil {
		return err
	}
	me, err := folkmoot.NewGroup(session, "workers").Join(ctx, id, folkmoot.MemberSpec{Address: id + ".example:9000"})
	if err != nil {
		return err
	}
	owner, err := me.Own(ctx, folkmoot.Handler{Serve: func(p *folkmoot.Partition) { serve(session, id, p) }})
	if err != nil {
		return err
	}

	select {
	case <-owner.Done():
		return owner.Err()
	case <-ctx.Done():
		fmt.Println(id, "stopping")
		return me.Leave(context.Background())
	}
}

// serve runs while the worker owns a partition. The next owner begins when it has returned.
func serve(session *folkmoot.Session, id string, partition *folkmoot.Partition) {
	fmt.Println(id, "assigned", partition.ID, partition.Token())
	entry := fmt.Appendf(nil, "%s %d %d", id, partition.ID, partition.Token())
	// The guard refuses the write if another worker has become the owner in the meantime.
	_, err := session.Create(partition.Lease(), "/handovers/entry-", entry,
		folkmoot.WithSequential(), folkmoot.WithGuard(partition.Guard()))
	if err != nil {
		log.Println(id, "cannot record its partition:", err)
	}

	<-partition.Done()
	if errors.Is(context.Cause(partition), folkmoot.ErrRevoked) {
		fmt.Println(id, "revoked", partition.ID)
	} else {
		fmt.Println(id, "lost", partition.ID)
	}
}
