package raftsched

import (
	"cmp"
	"runtime"
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// Go cannot tell when a goroutine has reacted to its step's outcome. So the next outcome follows the nth of a
	// series after reactionTime/n, and after a mere yield if n is above timedReactions.
	reactionTime   = 4 * time.Millisecond
	timedReactions = 32
	// An outcome waits this long for the handler to call a step that had ended earlier. The handler may never do so, as
	// when a semaphore has admitted other steps in this run.
	shortestPatience, longestPatience = time.Second, 30 * time.Second
	// A call that waits this long for other steps is logged.
	longHold = time.Minute
)

// stepOrder hands the outcomes of concurrent steps to the handler in the same order in every run (J18). The flow's lock
// guards it.
type stepOrder struct {
	// queue has the remembered outcomes, followed by this run's. Its first turn is due, and is not over.
	queue []*turn
	// remembered has the turns of the journal's entries.
	remembered map[*pb.JournalEntry]*turn
	// highest is the highest end_order in the journal and in this run.
	highest uint32
	// waiting counts the steps that have their outcomes, and have yet to return.
	waiting int
	// handedOver counts the outcomes since the last moment without a step in progress. The latest was at handedAt.
	handedOver int
	handedAt   time.Time
}

// A turn is the place of one outcome in the order.
type turn struct {
	// entry is nil for an outcome of this run.
	entry *pb.JournalEntry
	// due is closed once all earlier turns are over.
	due chan struct{}
	// isTaken means that a call of this run has the turn. isOver means that it has returned, or that the turn is skipped.
	isTaken, isOver bool
}

func newStepOrder(entries []*pb.JournalEntry) stepOrder {
	o := stepOrder{remembered: map[*pb.JournalEntry]*turn{}}
	var ended []*pb.JournalEntry
	for _, entry := range entries {
		o.highest = max(o.highest, entry.EndOrder)
		if entry.Type == stepEntry && entry.Concurrent && !entry.Nested && isSettled(entry) && pausedError(entry) == nil {
			ended = append(ended, entry)
		}
	}
	slices.SortStableFunc(ended, func(a, b *pb.JournalEntry) int {
		return cmp.Or(cmp.Compare(a.EndOrder, b.EndOrder), a.EndTime.AsTime().Compare(b.EndTime.AsTime()))
	})
	for _, entry := range ended {
		o.remembered[entry] = o.add(entry)
	}
	return o
}

func (o *stepOrder) add(entry *pb.JournalEntry) *turn {
	t := &turn{entry: entry, due: make(chan struct{}), isTaken: entry == nil}
	if o.queue = append(o.queue, t); len(o.queue) == 1 {
		close(t.due)
	}
	return t
}

// end marks a turn as over, and makes the next one due if it was the first.
func (o *stepOrder) end(t *turn) {
	t.isOver = true
	for len(o.queue) > 0 && o.queue[0].isOver {
		if o.queue = o.queue[1:]; len(o.queue) > 0 {
			close(o.queue[0].due)
		}
	}
}

// skipUnreached ends all turns that no call has taken, if such a turn has held up this one for too long.
func (o *stepOrder) skipUnreached(t *turn, since time.Time) {
	if len(o.queue) == 0 || o.queue[0].isTaken {
		return
	}
	patience := shortestPatience
	if t.entry != nil {
		// The other branch may need as long to come to its step as it did at first.
		patience += max(o.queue[0].entry.StartTime.AsTime().Sub(t.entry.StartTime.AsTime()), 0)
	}
	if min(time.Since(since), time.Since(o.handedAt)) >= min(patience, longestPatience) {
		for _, other := range o.queue {
			if !other.isTaken {
				o.end(other)
			}
		}
	}
}

// takeNewTurn returns the end_order of the outcome that the step is about to store, or 0 if it is not concurrent.
func (c *call) takeNewTurn() uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.hasOverlapped() {
		return 0
	}
	c.turn = c.order.add(nil)
	c.order.highest++
	return c.order.highest
}

// takeRememberedTurn gives the step the turn of its settled entry, if that has one.
func (c *call) takeRememberedTurn() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t := c.order.remembered[c.entry]; t != nil && !t.isOver {
		c.turn, t.isTaken = t, true
	}
}

// awaitTurn blocks until the handler may get the step's outcome, or the run is over.
func (c *call) awaitTurn() {
	if c.turn == nil {
		return
	}
	c.locked(func() { c.order.waiting++ })
	for began := time.Now(); ; {
		select {
		case <-time.After(shortestPatience):
			c.locked(func() { c.order.skipUnreached(c.turn, began) })
			continue
		case <-c.turn.due:
		case <-c.over:
		case <-c.returned:
		case <-c.e.ctx.Done():
		}
		break
	}
	var rest time.Duration
	c.locked(func() {
		if n := c.order.handedOver; 0 < n && n <= timedReactions {
			rest = reactionTime/time.Duration(n) - time.Since(c.order.handedAt)
		}
	})
	runtime.Gosched()
	time.Sleep(rest)
}

// leaveStep notes that a step returns to the handler. The caller holds the lock.
func (c *call) leaveStep() {
	delete(c.steps, c)
	if o := &c.order; c.turn != nil {
		o.waiting--
		o.end(c.turn)
		o.handedOver, o.handedAt = o.handedOver+1, time.Now()
	}
	if len(c.steps) == 0 {
		// A new series begins, unless the next remembered step is a sibling whose goroutine is late.
		c.order.handedOver = min(c.order.handedOver, len(c.order.queue), 1)
	}
	if c.isBeside {
		c.beside--
	}
	if c.hasFailed && c.hasOverlapped() {
		c.hasNewError = true
		for other := range c.steps {
			if !other.isBeside {
				other.isBeside = true
				c.beside++
			}
		}
	}
	c.changed.Broadcast()
}

// followsOtherSteps applies J19 to a call that is about to begin, and reports whether it must wait for other steps.
// They keep their tries until their contexts end, since the handler may still want their results. The caller holds the
// lock.
func (f *flow) followsOtherSteps(id callID) (mustWait bool) {
	position, found := f.journal.positions[id]
	if !found {
		position = len(f.journal.entries)
	} else if f.journal.entries[position].Concurrent {
		// In a later run, a branch may come to its step after another has got its remembered error.
		return false
	}
	if f.hasNewError && isInside(handler.recovering) {
		f.hasNewError, f.overtaken = false, max(f.overtaken, position)
	}
	return f.beside > 0
}

// logHeld names the steps that a call waits for (J19). Go cannot tell a slow step from one that needs the caller's lock.
func (f *flow) logHeld(id callID) {
	var steps []string
	f.locked(func() {
		for other := range f.steps {
			if other.isBeside {
				steps = append(steps, other.id.name)
			}
		}
	})
	if slices.Sort(steps); len(steps) > 0 {
		f.e.client.logger.Warn("a call after a step's error still waits for other steps; it must hold no lock that they need",
			"handler", f.e.Handler, "job", f.e.JobID, "call", cmp.Or(id.name, entryNames[id.entryType]), "steps", steps)
	}
}
