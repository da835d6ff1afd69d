package folkmoot

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"
)

const (
	// overrunGrace lets work obey a stop that arrives together with the end of its lease, as after a pause.
	overrunGrace = time.Second
	// returnGrace lets work return from a call that the end of its lease has interrupted, such as a last write.
	returnGrace = 250 * time.Millisecond
	// overrunStatus is EX_SOFTWARE of sysexits.h.
	overrunStatus = 70
)

// overruns reports the work of one service that outlasts its lease.
type overruns struct {
	client *Client
	// service names the service in the log.
	service string
	// count is the number of functions that overrun now. Only the first is logged, because a member loses all its
	// partitions at the same time.
	count atomic.Int64
}

func (c *Client) newOverruns(format string, arguments ...any) *overruns {
	return &overruns{client: c, service: fmt.Sprintf(format, arguments...)}
}

// watch observes work until returned is called. stop ends when the work is asked to return. isExcused reports
// whether the lease has ended without a loss, or the program has closed the session.
func (o *overruns) watch(stop, lease context.Context, isExcused func() bool) (returned func()) {
	running, end := context.WithCancel(context.Background())
	ignoreStop := context.AfterFunc(stop, func() {
		graceEnd := time.Now().Add(overrunGrace)
		select {
		case <-lease.Done():
		case <-running.Done():
		}
		select {
		case <-time.After(max(time.Until(graceEnd), returnGrace)):
		case <-running.Done():
		}
		if running.Err() != nil || isExcused() {
			return
		}
		if o.count.Add(1) == 1 {
			o.report()
		}
		<-running.Done()
		o.count.Add(-1)
	})
	return func() { ignoreStop(); end() }
}

func (o *overruns) report() {
	c := o.client
	problem := "folkmoot: the work of " + o.service + " outlasts its lease, and can overlap with its successor: "
	if !c.config.ExitOnOverrun {
		c.logger().Error(problem + "return when the context ends, or set Config.ExitOnOverrun to end the process")
		return
	}
	c.logger().Error(problem + "the process ends, because Config.ExitOnOverrun is set")
	c.exit(overrunStatus)
}
