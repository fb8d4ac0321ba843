package raftsched

import (
	"math"
	"time"
)

const (
	// The averages cover at most this many handlers, whose weight halves in each halfLife.
	maxSamples = 1024
	halfLife   = 2 * time.Second
	// A busy node may leave a worker idle for many exchange intervals. If that ended the prefetch, the smaller leases
	// would make the node busier still. So an idle worker's half-life is at least this many intervals.
	idleIntervals = 8
	// Only the recent handlers beyond this number let the prefetch grow faster than their count.
	minSamples = 4
	// The prefetch covers at least this much time, because a lease costs much more than a short handler.
	minCover         = 100 * time.Millisecond
	maxPrefetch      = 6000
	maxPrefetchBytes = 32 << 20
	// An execution may wait for a slot for longestWait, or for one part in runTimeoutParts of its run timeout, which
	// counts from the lease (rule W36).
	longestWait     = time.Second
	runTimeoutParts = 10
	// A full worker is stalled if no handler has begun for stallFactor mean handler times, and for minStall (rule W7).
	stallFactor = 4
	minStall    = 100 * time.Millisecond
)

// handlerStats holds moving averages over the handlers that have returned lately. They decide how many executions the
// worker prefetches beyond its slots.
type handlerStats struct {
	// samples is the weight of the averages, in handlers, as of the uptime agedAt.
	samples float64
	agedAt  time.Duration
	// The means of the handlers' time, of its square, and of the payloads' size.
	seconds, squares, payloadBytes float64
}

func (h *handlerStats) record(busy time.Duration, payloadBytes int) {
	seconds := busy.Seconds()
	h.samples = min(h.samples+1, maxSamples)
	h.seconds += (seconds - h.seconds) / h.samples
	h.squares += (seconds*seconds - h.squares) / h.samples
	h.payloadBytes += (float64(payloadBytes) - h.payloadBytes) / h.samples
}

// isSlow reports whether a handler took longer than the recent ones. Only then does a failure count, because quick
// failures must not raise the prefetch (rule W7).
func (h *handlerStats) isSlow(busy time.Duration) bool {
	return h.samples >= 1 && busy.Seconds() > h.seconds
}

// age lets the averages lose weight. idleInterval is the home's exchange interval, or 0 if a handler is running.
func (h *handlerStats) age(now, idleInterval time.Duration) {
	h.samples *= math.Exp2(-float64(now-h.agedAt) / float64(max(halfLife, idleIntervals*idleInterval)))
	h.agedAt = now
}

// prefetch returns the number of executions that the slots finish in the time cover, provided that all of them are
// likely to begin within the time wait. The estimate fluctuates, so credit for up to tolerated is not withdrawn.
func (h *handlerStats) prefetch(slots int, cover, wait time.Duration) (wanted, tolerated int) {
	mean := max(h.seconds, 1e-6)
	rate := float64(slots) / mean
	expected := rate * wait.Seconds()
	variation := min(max(h.squares/(mean*mean)-1, 0), 1)
	limit := max(0, min(
		0.75*expected,
		// Handlers of equal length may all return together, so only whole handler times count.
		float64(slots)*math.Floor(0.9*wait.Seconds()/mean),
		// Handlers of varying length need a margin of three standard deviations: n + 3√(n × variation) = expected.
		expected+4.5*variation-3*math.Sqrt(variation*(expected+2.25*variation)),
		maxPrefetchBytes/max(h.payloadBytes, 1),
		maxPrefetch,
	))
	wanted = int(min(math.Ceil(rate*max(cover, minCover).Seconds()), limit, rampUp(h.samples)))
	return wanted, max(2*wanted, int(min(limit, rampUp(2*h.samples))))
}

// rampUp bounds the prefetch by the evidence for it: 8 handlers allow 7 executions, and 100 allow about 2,300.
func rampUp(samples float64) float64 {
	evidence := max(samples-minSamples, 0)
	return max(samples-1, evidence*evidence/4)
}

func (h *handlerStats) stallTime() time.Duration {
	return min(max(time.Duration(stallFactor*h.seconds*float64(time.Second)), minStall), longestWait)
}

func (s *session) idleInterval() time.Duration {
	if home := s.home(); s.running == 0 && home != nil {
		return home.interval
	}
	return 0
}

// checkWaiting ends prefetching when the handlers turn slow.
func (s *session) checkWaiting(now time.Duration) {
	limit := never
	if s.running >= s.Concurrency {
		limit = s.lastBegun + s.stats.stallTime()
	}
	for _, l := range s.waiting {
		limit = min(limit, l.startBy)
	}
	if now >= limit {
		s.endPrefetch()
	} else {
		s.checkBy(limit)
	}
}

// endPrefetch releases the waiting executions to other workers, and discards the evidence for a prefetch. The mean
// handler time stays until the next handler returns.
func (s *session) endPrefetch() {
	s.releaseWaiting()
	s.stats.samples = 0
}
