// Runs a command as the job `backup`. The README shows how to generate the package onceperperiod.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/exec"

	"example.com/caller/onceperperiod"
	folkmoot "github.com/folkmoot/folkmoot/client/go"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: caller COMMAND...")
	}
	if err := runOnce(context.Background(), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func runOnce(ctx context.Context, command []string) error {
	config, err := folkmoot.ConfigFromEnvironment()
	if err != nil {
		return err
	}
	client, err := folkmoot.New(config)
	if err != nil {
		return err
	}
	defer client.Close()
	session, err := client.Session(ctx)
	if err != nil {
		return err
	}

	jobs := onceperperiod.New(session, "/once")
	run, err := jobs.Acquire(ctx, onceperperiod.AcquireArguments{Name: "backup"})
	if err != nil {
		return err
	}
	fmt.Printf("period %d, attempt %d\n", run.Reply.Period, run.Reply.Attempt)
	// The grant is a context that ends in jeopardy, which stops the job.
	job := exec.CommandContext(run, command[0], command[1:]...)
	job.Stdout, job.Stderr = os.Stdout, os.Stderr
	if err := run.ReleaseWith(ctx, onceperperiod.Outcome{Ok: job.Run() == nil}); err != nil {
		return err
	}

	status, err := jobs.Status(ctx, onceperperiod.StatusArguments{Name: "backup"})
	if status != nil && status.Done {
		fmt.Println("done")
	}
	return err
}
