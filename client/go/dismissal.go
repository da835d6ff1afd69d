package folkmoot

import (
	"context"
	"runtime"
	"strings"
)

// The close of a client keeps its sessions open for the work of services. That work can itself wait for a close, as
// with `defer session.Close()`. Each would then wait for the other until the lease ends.

// worker is the goroutine that runs a service's work in a session.
type worker struct {
	goroutine string
	// stopAwaiting keeps the client's other sessions from waiting for the work.
	stopAwaiting func()
}

// goroutineID returns the number of the calling goroutine. Close has no context, so nothing else shows who calls it.
func goroutineID() string {
	var trace [64]byte
	// A trace begins like "goroutine 7 [running]:".
	return strings.Fields(string(trace[:runtime.Stack(trace[:], false)]))[1]
}

// dismissIfWorker treats a close of the client by the session's own work as that work's close of the session.
func (s *Session) dismissIfWorker(goroutine string) {
	if w := s.worker.Load(); w != nil && w.goroutine == goroutine {
		w.stopAwaiting()
		s.dismiss()
	}
}

// untilDismissed returns a channel that is closed after all ends, or when the session is dismissed or has ended.
func (s *Session) untilDismissed(ends []<-chan struct{}) <-chan struct{} {
	over := make(chan struct{})
	go func() {
		defer close(over)
		for _, end := range ends {
			select {
			case <-end:
			case <-s.dismissed.Done():
			case <-s.ctx.Done():
			}
		}
	}()
	return over
}

// excuseDismissal also ends a watch for overruns when the session is dismissed. Like a resignation, that is no loss.
func (s *Session) excuseDismissal(endWatch func()) (returned func()) {
	ignoreDismissal := context.AfterFunc(s.dismissed, endWatch)
	return func() { ignoreDismissal(); endWatch() }
}
