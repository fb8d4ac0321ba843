package raftsched

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// The interval at which timeouts are checked.
	tickInterval = 50 * time.Millisecond
	// Outcomes and credit are batched for this long, which keeps a stream below the nodes' limit of 4,000 messages per
	// second.
	flushInterval = 2 * time.Millisecond
	// During shutdown, stopped handlers have this long to clean up, and the Goodbye message has this long to arrive.
	shutdownStepTimeout = 2 * time.Second
)

// session implements the worker's side of docs/worker-protocol.md. One value lasts for the whole of [Worker.Run]: if
// the cluster ends the session, the worker opens a new one and id changes.
//
// The goroutines of streams and handlers update the fields while holding mu. The goroutine that runs serve then sends
// the resulting reports, releases and credit.
type session struct {
	Worker
	client *Client
	// base has the values of Run's context, but is not cancelled with it.
	base    context.Context
	changed chan struct{}
	// opening is held by the stream that requests a new session, so that all streams join the same session.
	opening sync.Mutex

	mu      sync.Mutex
	id      uint64
	cluster string
	// The durations from the latest Welcome message.
	ttl, heartbeatInterval, startedAfter time.Duration
	// validUntil is the uptime at which the session expires, unless it is renewed. Handlers must stop before then.
	validUntil time.Duration
	streams    []*stream
	// Heartbeats and reports are spread over the streams round-robin, each with a separate cursor.
	heartbeatCursor, reportCursor int
	lastHeartbeat                 heartbeat
	renewed                       uint64
	draining, closed              bool
	// hasAbandoned is set once the session could not be renewed in time, and leases were dropped without an outcome.
	hasAbandoned bool
	// drainBegun is closed when draining is set.
	drainBegun chan struct{}
	// fatal is the error that ends Run.
	fatal error

	leases
	ackBuffer
	watchdog
	pace pace
}

type heartbeat struct {
	sequence uint64
	sent     time.Duration
}

func newSession(ctx context.Context, settings Worker, client *Client) *session {
	return &session{
		Worker:     settings,
		client:     client,
		base:       context.WithoutCancel(ctx),
		drainBegun: make(chan struct{}),
		watchdog:   watchdog{lingering: map[*lease]time.Duration{}},
		changed:    make(chan struct{}, 1),
		leases:     leases{byID: map[uint64]*lease{}, batches: map[uint64]*batch{}, declined: map[leaseKey]time.Duration{}},
	}
}

func (s *session) serve(ctx context.Context) error {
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
	wait(s.Grace, idle)
	s.locked(s.interruptHandlers)
	wait(shutdownStepTimeout, idle)
	s.locked(s.releaseInterrupted)
	wait(ttl, s.allConfirmed)
	s.locked(func() {
		s.closed = true
		s.logUnconfirmed()
		if stream := s.nextStream(&s.reportCursor); stream != nil {
			goodbye := &pb.Goodbye{AllReported: s.allConfirmed() && !s.hasAbandoned}
			stream.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Goodbye{Goodbye: goodbye}})
		}
		for _, stream := range s.streams {
			stream.closeSend()
		}
	})
	wait(shutdownStepTimeout, func() bool { return len(s.streams) == 0 })
}

// workUntil runs the session's loop until ctx ends or done returns true.
func (s *session) workUntil(ctx context.Context, done func() bool) {
	ticker := time.NewTicker(tickInterval)
	defer ticker.Stop()
	for {
		finished := false
		s.locked(func() { s.flush(); finished = done() })
		if finished {
			return
		}
		time.Sleep(flushInterval)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
			s.locked(s.tick)
		case <-s.changed:
		}
	}
}

func (s *session) locked(action func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	action()
}

// change runs the action under the lock, and wakes the session's loop to flush.
func (s *session) change(action func()) {
	s.locked(action)
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

// valid reports whether handlers may run. It keeps a margin of two tick intervals before the session expires, so that
// handlers stop before the cluster leases their executions to another worker.
func (s *session) valid() bool { return uptime()+2*tickInterval < s.validUntil }

func (s *session) checkExpiry() {
	if !s.valid() && s.dropLeases(ErrLeaseLost) {
		s.hasAbandoned = true
		s.Logger.Warn("no node has renewed the session in time, so the handlers were stopped")
	}
}

func (s *session) tick() {
	now := uptime()
	s.checkExpiry()
	for _, stream := range s.streams {
		if len(stream.heartbeats) > 0 {
			oldest := stream.heartbeats[0]
			overtaken := oldest.sequence < s.renewed && now-oldest.sent > s.heartbeatInterval
			if overtaken || now-oldest.sent > s.ttl*6/10 {
				stream.drop()
			}
		}
		s.requeueReports(stream, now-confirmTimeout)
	}
	interval := s.heartbeatInterval
	if s.renewed < s.lastHeartbeat.sequence {
		interval /= 2
	}
	if now-s.lastHeartbeat.sent >= interval {
		if stream := s.nextStream(&s.heartbeatCursor); stream != nil {
			s.sendHeartbeat(stream)
		}
	}
	s.checkLeases(now)
	s.checkStuck()
	s.checkPace()
}

func (s *session) flush() {
	s.startWaiting()
	s.sendReports()
	// Credit is withdrawn first, or the released executions would come straight back.
	s.sendCredit()
	s.sendReleases()
}

// nextStream advances a round-robin cursor and returns the next usable stream, or nil if there is none.
func (s *session) nextStream(cursor *int) *stream {
	for range s.streams {
		if *cursor = (*cursor + 1) % len(s.streams); s.streams[*cursor].usable() {
			return s.streams[*cursor]
		}
	}
	return nil
}

func (s *session) sendHeartbeat(stream *stream) {
	s.lastHeartbeat = heartbeat{s.lastHeartbeat.sequence + 1, uptime()}
	stream.heartbeats = append(stream.heartbeats, s.lastHeartbeat)
	message := &pb.Heartbeat{Sequence: s.lastHeartbeat.sequence, Draining: s.draining}
	for token := range s.batches {
		message.HeldTokens = append(message.HeldTokens, token)
	}
	stream.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Heartbeat{Heartbeat: message}})
}

func (s *session) onRenewed(stream *stream, sequence uint64) {
	i := slices.IndexFunc(stream.heartbeats, func(h heartbeat) bool { return h.sequence == sequence })
	if i >= 0 {
		s.validUntil = max(s.validUntil, stream.heartbeats[i].sent+s.ttl)
		s.renewed = max(s.renewed, sequence)
		stream.heartbeats, stream.renewed = stream.heartbeats[i+1:], true
	}
}

// lose forgets a session that the cluster has ended. The next stream opens a new one.
func (s *session) lose(reason string) {
	if !s.closed {
		s.Logger.Warn("the session is lost", "reason", reason)
		s.logUnconfirmed()
	}
	s.dropLeases(ErrLeaseLost)
	for _, stream := range s.streams {
		stream.drop()
	}
	s.id, s.cluster, s.validUntil, s.streams, s.unsent, s.hasAbandoned = 0, "", 0, nil, nil, false
	clear(s.byID)
	clear(s.batches)
	clear(s.declined)
}
