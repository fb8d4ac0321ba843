package raftsched

import (
	"context"
	"math"
	"sync"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// The leases are checked at most once in checkInterval, and while there are any, at least once in
	// longestCheckInterval.
	checkInterval        = 50 * time.Millisecond
	longestCheckInterval = 500 * time.Millisecond
	// Handlers are stopped this long before the session expires, and the cluster leases their executions again.
	expiryMargin = 2 * checkInterval
	// After sending, the loop rests for this long, which keeps a stream below the nodes' limit of 4,000 messages per
	// second.
	flushInterval = 2 * time.Millisecond
	// During shutdown, stopped handlers have this long to clean up, and the Goodbye message has this long to arrive.
	shutdownStepTimeout = 2 * time.Second
	// never is an uptime that is not reached.
	never = time.Duration(math.MaxInt64)
)

// session implements the worker's side of docs/worker-protocol.md. One value lasts for the whole of [Worker.Run]: if
// the cluster ends the session, the worker opens a new one and id changes.
//
// The goroutines of streams and handlers update the fields while holding mu. The goroutine that runs serve then sends
// the resulting reports, releases and credit. It sleeps until the earliest time that was passed to wakeBy.
type session struct {
	Worker
	client *Client
	// base has the values of Run's context, but is not cancelled with it.
	base context.Context
	// opening is held by the stream that requests a new session, so that all streams join the same session.
	opening sync.Mutex

	mu      sync.Mutex
	id      uint64
	cluster string
	// The durations from the latest Welcome message.
	ttl, heartbeatInterval, startedAfter time.Duration
	// validUntil is the uptime at which the session expires, unless it is renewed. Handlers must stop before then.
	validUntil time.Duration
	// renewedSent is the uptime at which the latest renewed heartbeat was sent. Grace times count from it.
	renewedSent time.Duration
	// streams is sorted by node id.
	streams []*stream
	// The loop sleeps until the uptime wakeAt, which is not before restUntil. wakeMoved signals an earlier wakeAt.
	wakeAt, restUntil time.Duration
	wakeMoved         chan struct{}
	// The uptimes of the previous check of the leases, and of the next one.
	checkedAt, checkAt time.Duration
	draining, closed   bool
	// hasAbandoned is set once the session could not be renewed in time, and leases were dropped without an outcome.
	hasAbandoned bool
	// drainBegun is closed when draining is set.
	drainBegun chan struct{}
	// awaitsUpgradeUntil is the uptime before which the worker asks for no work, or 0 if no lease has been too old.
	awaitsUpgradeUntil time.Duration
	// fatal is the error that ends Run.
	fatal error

	leases
	runners
	ackBuffer
	outputReports
	watchdog
	renewals
	stats handlerStats
}

func newSession(ctx context.Context, settings Worker, client *Client) *session {
	return &session{
		Worker:     settings,
		client:     client,
		base:       context.WithoutCancel(ctx),
		drainBegun: make(chan struct{}),
		watchdog:   watchdog{overstaying: map[*lease]time.Duration{}},
		wakeMoved:  make(chan struct{}, 1),
		leases:     leases{byID: map[uint64]*lease{}, batches: map[uint64]*batch{}, declined: map[leaseKey]time.Duration{}},
	}
}

func (s *session) serve(ctx context.Context) error {
	hasWorker.Store(true)
	connected, disconnect := context.WithCancel(s.base)
	var connections sync.WaitGroup
	for _, address := range s.client.config.Nodes {
		connections.Go(func() { s.stayConnected(connected, address) })
	}
	defer connections.Wait()
	defer disconnect()

	s.workUntil(ctx, func() bool { return s.fatal != nil })
	s.drain()
	var fatal error
	s.locked(func() { fatal = s.fatal })
	return fatal
}

// drain shuts down gracefully: it waits for the handlers, stops the rest and releases their leases, waits for the
// reports to be confirmed, and then closes the streams. Heartbeats continue throughout.
func (s *session) drain() {
	wait := func(limit time.Duration, done func() bool) {
		ctx, cancel := context.WithTimeout(s.base, limit)
		defer cancel()
		s.workUntil(ctx, done)
	}
	var ttl time.Duration
	s.locked(func() { s.draining, ttl = true, s.ttl })
	close(s.drainBegun)
	idle := func() bool { return s.running == len(s.stuck(1)) }
	wait(s.Grace, func() bool { return idle() && !s.awaitsOnceOutcome() })
	s.locked(s.interruptHandlers)
	wait(shutdownStepTimeout, idle)
	s.locked(s.releaseInterrupted)
	wait(ttl, s.allConfirmed)
	s.locked(func() {
		s.closed = true
		s.logUnconfirmed()
		if stream := s.home(); stream != nil {
			goodbye := &pb.Goodbye{AllReported: s.allConfirmed() && !s.hasAbandoned}
			stream.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_Goodbye{Goodbye: goodbye}})
		}
		for _, stream := range s.streams {
			stream.closeSend()
		}
	})
	wait(shutdownStepTimeout, func() bool { return len(s.streams) == 0 })
}

// workUntil runs the session's loop until ctx ends or done returns true.
func (s *session) workUntil(ctx context.Context, done func() bool) {
	for {
		finished := false
		s.locked(func() { s.step(uptime()); finished = done() })
		if finished || !s.awaitStep(ctx) {
			return
		}
	}
}

// awaitStep sleeps until wakeAt. It returns false if ctx ends first.
func (s *session) awaitStep(ctx context.Context) bool {
	for {
		var pause time.Duration
		s.locked(func() {
			pause = s.wakeAt - uptime()
			// A pending signal announces the wakeAt that has just been read.
			select {
			case <-s.wakeMoved:
			default:
			}
		})
		if pause <= 0 {
			return ctx.Err() == nil
		}
		// Each sleep has its own timer. Resetting a pending one makes Go's runtime scan all timers of the processor,
		// including those of the handlers.
		select {
		case <-ctx.Done():
			return false
		case <-time.After(pause):
			return true
		case <-s.wakeMoved:
		}
	}
}

func (s *session) locked(action func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	action()
}

// change runs the action under the lock, and wakes the session's loop.
func (s *session) change(action func()) {
	s.locked(func() { action(); s.wakeBy(0) })
}

// wakeBy ensures that the loop takes a step at this uptime or earlier. Each step clears the earlier requests.
func (s *session) wakeBy(at time.Duration) {
	if at = max(at, s.restUntil); at < s.wakeAt {
		s.wakeAt = at
		select {
		case s.wakeMoved <- struct{}{}:
		default:
		}
	}
}

// reached reports whether the uptime at has come. If not, the loop wakes then.
func (s *session) reached(at, now time.Duration) bool {
	if now < at {
		s.wakeBy(at)
	}
	return now >= at
}

// checkBy ensures that the leases are checked at this uptime, or up to checkInterval later.
func (s *session) checkBy(at time.Duration) {
	s.checkAt = min(s.checkAt, max(at, s.checkedAt+checkInterval))
	s.wakeBy(s.checkAt)
}

// valid reports whether handlers may begin, and whether those without a grace time may continue.
func (s *session) valid(now time.Duration) bool { return now < s.validUntil-expiryMargin }

// step does everything that is due, and sets the timer for the next step.
func (s *session) step(now time.Duration) {
	s.wakeAt = never
	s.stats.age(now, s.idleInterval())
	// An early check lets the next exchange take progress and Started along.
	if now >= min(s.checkAt, max(s.reportAt, s.checkedAt+checkInterval)) {
		s.check(now)
	}
	s.checkBy(s.checkAt)
	s.checkStreams(now)
	s.expireOutputs(now)
	s.expireRunners(now)
	s.startWaiting()
	s.flush(now)
}

// check does the work whose cost grows with the number of leases.
func (s *session) check(now time.Duration) {
	s.checkedAt, s.checkAt = now, never
	if !s.valid(now) && s.lapse(now) {
		s.hasAbandoned = true
		s.Logger.Warn("no node has renewed the session in time, so handlers were stopped")
	}
	s.checkLeases(now)
	s.checkStuck()
	s.checkWaiting(now)
	if s.running+len(s.waiting) > 0 {
		s.keepChecking(now)
	}
}

// keepChecking schedules the next check of a worker that has leases. Progress and Started wait for the home's next
// exchange anyway, so a paced worker looks for them less often.
func (s *session) keepChecking(now time.Duration) {
	pause := checkInterval
	if home := s.home(); home != nil && home.interval > 0 && !s.draining {
		pause = min(max(pause, 2*(home.interval+s.confirmTime)), longestCheckInterval)
	}
	s.checkBy(min(now+pause, s.validUntil-expiryMargin))
}

// lose forgets a session that the cluster has ended. The next stream opens a new one.
func (s *session) lose(reason string) {
	if !s.closed {
		s.Logger.Warn("the session is lost", "reason", reason)
		s.logUnconfirmed()
	}
	s.dropLeases()
	for _, stream := range s.streams {
		stream.drop()
	}
	s.id, s.cluster, s.validUntil, s.streams, s.hasAbandoned = 0, "", 0, nil, false
	s.unsent, s.resends = reportQueue{}, reportQueue{}
	// The output of the stopped handlers is sent in the next session, when they return.
	for l := range s.overstaying {
		l.finalSize = 0
	}
	clear(s.byID)
	clear(s.batches)
	clear(s.declined)
}
