package folkmoot

import (
	"context"
	"time"
)

// verdictPatience limits the wait for the heartbeat that shows whether a session has outlived its lease.
const verdictPatience = time.Second

// sharedSession is an attempt to open the client's own session. It has its result once done is closed.
type sharedSession struct {
	done    chan struct{}
	session *Session
	err     error
}

func (a *sharedSession) isOver() bool {
	return isClosed(a.done) && (a.err != nil || a.session.isOver())
}

// isOver reports whether the session has ended, or has begun to close.
func (s *Session) isOver() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.failure != nil || s.isClosing
}

// Session returns the session that all callers share, and opens another if that has ended. So call it for
// each piece of work, such as a request. The grants of a former session stay lost.
//
// The context limits only this caller's wait. [Client.Close] closes the session.
func (c *Client) Session(ctx context.Context) (*Session, error) {
	s, err := c.awaitShared(ctx)
	if err != nil || s.State() != LeaseExpired {
		return s, err
	}
	// After a pause of the process, a request can come before the next heartbeat.
	brief, cancel := context.WithTimeout(ctx, verdictPatience)
	defer cancel()
	if state, _ := s.WaitForStateChange(brief, LeaseExpired); state != Ended {
		return s, nil
	}
	return c.awaitShared(ctx)
}

func (c *Client) awaitShared(ctx context.Context) (*Session, error) {
	c.mu.Lock()
	attempt := c.shared
	if attempt == nil || attempt.isOver() {
		attempt = &sharedSession{done: make(chan struct{})}
		c.shared = attempt
		go func() {
			defer close(attempt.done)
			attempt.session, attempt.err = c.NewSession(context.Background())
		}()
	}
	c.mu.Unlock()
	select {
	case <-attempt.done:
		return attempt.session, attempt.err
	case <-ctx.Done():
		return nil, gaveUp(reasonOf(ctx), false, nil)
	}
}
