package folkmoot

import (
	"context"
	"time"
)

// Close hands the session's work over in order, and closes the session:
//
//  1. It ends the contexts of all partitions, and waits until their handlers have returned.
//  2. It ends the contexts of all grants, and waits until their holders have released them. It skips a
//     grant whose contexts and guard were never used.
//  3. It finishes the releases and the cancelled takes, and returns the items that those have got.
//  4. It ends all watches and calls. The cluster then releases the rest, and deletes the ephemeral nodes.
//     After an error, it does so when the session expires.
//
// A grant is used from the first call of its Done, Err, Value, Lease, TimeLeft or Guard, also through a derived
// context. Token, Reply and Deadline do not count. Work under an unused grant can overlap with the next
// holder's, so check the grant's Err before you begin.
//
// Guarded writes still succeed during the first two steps. Each of the first three ends with the lease at the
// latest, within one session timeout. Close returns only after the functions of a [Handler], which therefore
// must not call it.
func (s *Session) Close() error {
	s.isClosedByProgram.Store(true)
	s.beginClose()
	<-s.finished
	return s.closeErr.plain()
}

// CloseNow is like Close without the first three steps: all leases end immediately. Use it only if no
// goroutine works under a grant, as at the end of a test.
func (s *Session) CloseNow() error {
	s.end(errClosed)
	return s.Close()
}

// closeWhile is like Close, but repeats its request until the context ends, and does not wait for the response.
func (s *Session) closeWhile(wanted context.Context) {
	s.mu.Lock()
	s.closeWanted = wanted
	s.mu.Unlock()
	s.beginClose()
	<-s.unused
}

func (s *Session) beginClose() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isClosing {
		return
	}
	s.isClosing = true
	var handlers []<-chan struct{}
	for owner := range s.owners {
		owner.stopLocked(errClosed)
		handlers = append(handlers, owner.done)
	}
	s.spawnLocked(func() {
		s.awaitWork(handlers...)
		s.awaitWork(s.stopGrants()...)
		// The close would count as an attempt for an item that is on its way back.
		s.awaitChores()
		s.end(errClosed)
	})
}

// stopGrants ends the work under all grants, and returns the ends of those that are in use.
func (s *Session) stopGrants() (leases []<-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.stopTaking(errClosed)
	for _, grant := range s.grants {
		if grant.work.end(errClosed); grant.isUsed.Load() {
			leases = append(leases, grant.lease.Done())
		}
	}
	return leases
}

// awaitWork waits until all channels are closed, or the present lease has ended. Heartbeats must no longer
// extend the leases of that work.
func (s *Session) awaitWork(ends ...<-chan struct{}) { s.awaitWithinLease(context.Background(), ends) }

// awaitChores waits for the cluster's replies to the releases, leaves and cancelled takes, within the present lease.
func (s *Session) awaitChores() {
	step, done := s.endingStep(context.Background())
	defer done()
	s.awaitWithinLease(step, s.chores.ends())
}

func (s *Session) awaitWithinLease(ctx context.Context, ends []<-chan struct{}) {
	if len(ends) == 0 {
		return
	}
	s.mu.Lock()
	limit := s.holdLocked(Guard{}, s.until)
	s.mu.Unlock()
	for _, end := range ends {
		select {
		case <-end:
		case <-limit.lease.Done():
		case <-s.ctx.Done():
		case <-ctx.Done():
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.tenures, limit)
}

// finish sends the close only when nothing relies on the session any more.
func (s *Session) finish() {
	<-s.ctx.Done()
	s.tasks.Wait()
	close(s.unused)
	if s.ended() == errClosed && s.header != "" {
		s.closeErr = s.sendClose()
	}
	s.pools().requests.CloseIdleConnections()
	s.pools().heartbeats.CloseIdleConnections()
	s.client.mu.Lock()
	delete(s.client.sessions, s)
	s.client.mu.Unlock()
	close(s.finished)
}

// closeTimeout limits a plain close. After its timeout, the session ends without one.
func (s *Session) closeTimeout() time.Duration { return min(s.timeout, s.client.config.RequestTimeout) }

func (s *Session) sendClose() *Error {
	s.mu.Lock()
	wanted := s.closeWanted
	s.mu.Unlock()
	if wanted == nil {
		var cancel context.CancelFunc
		wanted, cancel = context.WithTimeout(context.Background(), s.closeTimeout())
		defer cancel()
	}
	step, done := s.endingStep(wanted)
	defer done()
	config := s.client.config
	patience := min(s.closeTimeout()/time.Duration(s.client.serverCount()), writePatience)
	if s.shutdown.hasBegun() && !s.client.mayBeBalanced() {
		// One silent server must not use up the budget.
		patience = min(patience, max(config.ShutdownTimeout/2, freeWait))
	}
	return s.requestEnd(step, patience)
}
