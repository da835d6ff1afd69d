package folkmoot

import (
	"context"
	"encoding/json"
	"sync/atomic"
	"time"
)

// Queue is a named work queue. Each item is delivered to one worker at a time, until one acknowledges it.
type Queue struct {
	recipe
	hasBackoff bool
}

// QueueLength has the numbers of a queue's items that can be taken, wait for a delay, are being delivered, and
// are dead letters.
type QueueLength struct{ Ready, Delayed, Taken, Dead uint64 }

// Delivery is an item that the session has taken. Call Ack, AckWith or Release. Otherwise the item is
// delivered again after the mount's timeout, or when the session ends.
type Delivery struct {
	// Item is the item's JSON.
	Item json.RawMessage
	// Attempt counts the deliveries of the item, including this one.
	Attempt int

	queue   *Queue
	receipt receipt
	// endings counts the calls that end the delivery, and have not failed.
	endings *atomic.Int32
}

// NewQueue returns a handle. The standard mount is [Queues].
func NewQueue(s *Session, mount, name string) *Queue {
	return &Queue{recipe: newRecipe(s, mount, name)}
}

// WithBackoff returns a handle whose items are delayed after each failed attempt, for a growing time. An
// attempt fails by a release without a delay, by its timeout, or by the end of the session.
func (q *Queue) WithBackoff() *Queue { return &Queue{q.recipe, true} }

// Length counts the items.
func (q *Queue) Length(ctx context.Context) (length QueueLength, err error) {
	err = q.call(ctx, "length", object{}, &length)
	return length, err
}

// Put adds an item, which is anything that JSON can represent. It has the options [WithPriority] and
// [WithDelay].
func (q *Queue) Put(ctx context.Context, item any, opts ...Option) error {
	return q.PutAll(ctx, []any{item}, opts...)
}

// PutAll adds up to 50 items in one transaction, with the options of Put.
func (q *Queue) PutAll(ctx context.Context, items []any, opts ...Option) error {
	o, err := collect("Put", opts, "WithPriority", "WithDelay")
	if err != nil {
		return err
	}
	return q.call(ctx, "put", object{"items": items, "priority": o.priority, "delay_ms": o.delay.Milliseconds()}, nil)
}

// Take waits for an item. If the context ends, the session gives back an item that was delivered in the
// meantime, which does not count as an attempt. It has the option [WithAckTimeout].
func (q *Queue) Take(ctx context.Context, opts ...Option) (*Delivery, error) {
	return first(q.take(ctx, object{"max": 1}, opts))
}

// TryTake is like Take, but returns nil if the queue has no item now.
func (q *Queue) TryTake(ctx context.Context, opts ...Option) (*Delivery, error) {
	return first(q.take(ctx, object{"max": 1, "wait_ms": 0}, opts))
}

// TakeUpTo is like Take, but takes further items that are there, up to 50 in all.
func (q *Queue) TakeUpTo(ctx context.Context, count int, opts ...Option) ([]*Delivery, error) {
	return q.take(ctx, object{"max": min(count, 50)}, opts)
}

func first(deliveries []*Delivery, err error) (*Delivery, error) {
	if len(deliveries) == 0 {
		return nil, err
	}
	return deliveries[0], err
}

func (q *Queue) take(ctx context.Context, argument object, opts []Option) ([]*Delivery, error) {
	o, err := collect("Take", opts, "WithAckTimeout")
	if err != nil {
		return nil, err
	}
	if argument["name"] = q.name; o.timeout > 0 {
		argument["timeout_ms"] = o.timeout.Milliseconds()
	}
	if q.hasBackoff {
		argument["backoff"] = true
	}
	r, err := newCall(q.mount, "take", argument)
	if err != nil {
		return nil, err
	}
	r.hold = &undoing{mount: q.mount, release: "return"}
	s := q.session
	if s.taking.Err() != nil {
		return nil, errClosed
	}
	ctx, cancel := either(ctx, s.taking)
	defer cancel()
	done := s.chores.begin()
	result := s.write(ctx, r, func(late response) { q.giveBack(late); done() })
	if !result.isAbandoned {
		done()
	} else if s.taking.Err() != nil {
		return nil, errClosed
	}
	deliveries, err := q.deliveriesIn(result)
	return deliveries, err.plain()
}

// giveBack returns deliveries that the program never got, so that they do not count as attempts.
func (q *Queue) giveBack(late response) {
	s := q.session
	deliveries, _ := q.deliveriesIn(late)
	if len(deliveries) > 0 && late.giveBack != nil && late.giveBack() == nil {
		return
	}
	for _, delivery := range deliveries {
		// An earlier version of the plugin lacks the operation, and a role can lack the right to it.
		if err := s.settle(s.ctx, q.mount, "return", delivery.receipt, nil, nil); err != nil && err.Code != ErrNotHolder {
			s.settle(s.ctx, q.mount, "release", delivery.receipt, nil, nil)
		}
	}
}

func (q *Queue) deliveriesIn(result response) (deliveries []*Delivery, _ *Error) {
	var reply struct {
		Deliveries []struct {
			receipt
			Item    json.RawMessage
			Attempt int
		}
	}
	err := result.decodeReply(&reply)
	for _, d := range reply.Deliveries {
		d.endsByItself = true
		deliveries = append(deliveries, &Delivery{d.Item, d.Attempt, q, d.receipt, new(atomic.Int32)})
	}
	return deliveries, err
}

// Redrive moves the dead letters, which are in the queue NAME.dead, back, and returns their number.
func (q *Queue) Redrive(ctx context.Context) (int, error) {
	for all := 0; ; {
		var reply struct{ Moved int }
		if err := q.call(ctx, "redrive", object{}, &reply); err != nil || reply.Moved == 0 {
			return all, err
		}
		all += reply.Moved
	}
}

// Session returns the session that has taken the item.
func (d *Delivery) Session() *Session { return d.queue.session }

// Guard returns a guard that holds while this delivery is the item's current one.
func (d *Delivery) Guard() Guard { return d.receipt.guardAt(d.queue.mount) }

// Token returns the fencing token, which is higher than those of the item's earlier deliveries.
func (d *Delivery) Token() Zxid { return d.receipt.Token }

// Ack removes the item. [ErrNotHolder] means that the delivery has ended, and another worker may have the
// item. The context limits only the wait for the confirmation.
func (d *Delivery) Ack(ctx context.Context) error { return d.end(ctx, "ack", nil) }

// Release gives the item back, to be delivered again after the delay. It is otherwise like Ack.
func (d *Delivery) Release(ctx context.Context, delay time.Duration) error {
	return d.end(ctx, "release", object{"delay_ms": max(delay, 0).Milliseconds()})
}

// ending counts a call in endings. Defer its result.
func (d *Delivery) ending(err *error) func() {
	d.endings.Add(1)
	return func() {
		if *err != nil {
			d.endings.Add(-1)
		}
	}
}

func (d *Delivery) end(ctx context.Context, operation string, with object) (err error) {
	defer d.ending(&err)()
	s := d.queue.session
	var e errand
	return e.run(ctx, s, func() *Error {
		return s.settle(s.ctx, d.queue.mount, operation, d.receipt, with, e.onReply)
	}).plain()
}

// AckWith removes the item in one transaction with the operations. So they take effect exactly once,
// however often the item is delivered. This needs the right `write` on the mount. After a refusal other
// than [ErrGuardFailed], the delivery continues.
func (d *Delivery) AckWith(ctx context.Context, ops ...Op) (_ TxnResult, err error) {
	defer d.ending(&err)()
	step, done := d.queue.session.endingStep(ctx)
	defer done()
	guard := d.Guard()
	return d.queue.session.Txn(step).If(guard).Then(ops...).Then(OpDelete(guard.Path)).Commit()
}

// Extend lets the delivery last for this time from now.
func (d *Delivery) Extend(ctx context.Context, timeout time.Duration) error {
	return d.extend(ctx, timeout).err.plain()
}

func (d *Delivery) extend(ctx context.Context, timeout time.Duration) response {
	argument := object{"token": d.receipt.Token, "guard": d.receipt.Guard, "timeout_ms": timeout.Milliseconds()}
	call, err := newCall(d.queue.mount, "extend", argument)
	if err != nil {
		return response{err: err}
	}
	return d.queue.session.write(ctx, call, nil)
}
