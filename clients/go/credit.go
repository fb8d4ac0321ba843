package raftsched

import (
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// The pace of the handlers is measured over this many ticks.
	paceTicks = 10
	// Below this number of handlers in that time, leases are too few for their cost to matter.
	minHandlersForPrefetch = 32
	// The worker prefetches at most this many executions for each handler that has returned in that time.
	prefetchGrowth = 16
	// It prefetches no more than its slots can finish in prefetchTime, and releases what has waited for longestWait.
	prefetchTime     = 100 * time.Millisecond
	longestWait      = time.Second
	maxPrefetch      = 6000
	maxPrefetchBytes = 32 << 20
	// Waiting may use up one part in this many of a run timeout, which counts from the lease (rule W36).
	runTimeoutParts = 10
)

// pace measures the handlers that have returned lately, with one sample per tick, newest first. It decides how many
// executions the worker prefetches beyond its slots: for short handlers, a lease costs much more than an execution.
type pace [paceTicks]paceSample

type paceSample struct {
	handlers, payloadBytes int
	busy                   time.Duration
}

func (p *pace) record(busy time.Duration, payloadBytes int) {
	p[0].handlers++
	p[0].payloadBytes += payloadBytes
	p[0].busy += busy
}

func (p *pace) advance() {
	copy(p[1:], p[:])
	p[0] = paceSample{}
}

func (p *pace) prefetch(slots int) int {
	var sum paceSample
	for _, sample := range p {
		sum = paceSample{sum.handlers + sample.handlers, sum.payloadBytes + sample.payloadBytes, sum.busy + sample.busy}
	}
	if sum.handlers < minHandlersForPrefetch {
		return 0
	}
	perSlot := int(prefetchTime / max(sum.busy/time.Duration(sum.handlers), time.Microsecond))
	fitting := maxPrefetchBytes / max(sum.payloadBytes/sum.handlers, 1)
	return min(prefetchGrowth*sum.handlers, perSlot*min(slots, maxPrefetch), fitting, maxPrefetch)
}

// checkPace ends prefetching when the handlers turn slow.
func (s *session) checkPace() {
	now := time.Now()
	stalled := s.running >= s.Concurrency && s.pace[0].handlers+s.pace[1].handlers == 0
	if stalled || slices.ContainsFunc(s.waiting, func(l *lease) bool { return l.overdue(now) }) {
		s.endPrefetch()
	}
	s.pace.advance()
}

// endPrefetch releases the waiting executions to other workers, and resets the pace.
func (s *session) endPrefetch() {
	s.releaseWaiting()
	s.pace = pace{}
}

// sendCredit requests one execution for each free slot, plus the prefetch.
func (s *session) sendCredit() {
	prefetch := max(0, s.pace.prefetch(s.Concurrency)-len(s.unsent))
	wanted, outstanding := s.Concurrency+prefetch-s.running-len(s.waiting), 0
	var usable []*stream
	for _, stream := range s.streams {
		if stream.usable() {
			outstanding += stream.credit()
			usable = append(usable, stream)
		}
	}
	// The estimate fluctuates, so a surplus of up to the prefetch itself is not withdrawn.
	if s.draining || outstanding > wanted+prefetch {
		outstanding = 0
		for _, stream := range usable {
			stream.granted = stream.received
		}
	}
	if len(usable) > 0 && !s.draining && s.valid() {
		// Each grant returns as one lease, so the prefetch is granted in a few large parts.
		grant := max(1, prefetch/max(len(usable), 3))
		for ; outstanding+grant <= wanted; outstanding += grant {
			slices.MinFunc(usable, func(a, b *stream) int { return a.credit() - b.credit() }).granted += grant
		}
	}
	for _, stream := range usable {
		if stream.granted != stream.announced {
			credit := &pb.Credit{Total: uint64(stream.granted), Withdraw: stream.granted < stream.announced}
			stream.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Credit{Credit: credit}})
			stream.announced = stream.granted
		}
	}
}
