package raftsched

import (
	"math/rand/v2"
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	maxParts = 1000
	// A paced stream waits at most this long for the Confirm of its previous exchange.
	longestConfirmWait = time.Second
)

// home returns the stream for reports and credit (rule W46), or nil if no stream is usable.
func (s *session) home() *stream {
	usable := make([]*stream, 0, 8)
	for _, st := range s.streams {
		if st.usable() {
			usable = append(usable, st)
		}
	}
	if len(usable) == 0 {
		return nil
	}
	if slices.ContainsFunc(usable, func(st *stream) bool { return !st.suspect }) {
		usable = slices.DeleteFunc(usable, func(st *stream) bool { return st.suspect })
	}
	return usable[s.id%uint64(len(usable))]
}

// streamAfter returns the next usable stream in round-robin order, which is previous itself if there is no other. If
// previous has ended, it returns the home.
func (s *session) streamAfter(previous *stream) *stream {
	if at := slices.Index(s.streams, previous); at >= 0 {
		for i := range s.streams {
			if st := s.streams[(at+1+i)%len(s.streams)]; st.usable() {
				return st
			}
		}
	}
	return s.home()
}

// flush sends an exchange on each stream that is due for one.
func (s *session) flush(now time.Duration) {
	home := s.home()
	if home != nil {
		s.planCredit(home, now)
		if len(s.resends.reports) > 0 {
			s.addReports(s.streamAfter(s.failedOver), &s.resends, now)
		}
	}
	for _, st := range s.streams {
		if st.usable() && s.isDue(st, st == home, now) {
			s.addEarlyHeartbeat(st, now)
			if st == home {
				s.addStarted(st)
				s.addReports(st, &s.unsent, now)
			}
			// Credit is withdrawn first, or the released executions would come straight back.
			st.addCredit(s.offeredSlots())
			if st == home {
				s.addReleases(st)
			}
		}
		if len(st.parts) > 0 {
			st.sendParts()
			st.lastExchange, st.jitter = now, 0.9+0.2*rand.Float64()
			s.restUntil = now + flushInterval
		}
	}
	s.reportAt = never
	if home != nil {
		s.reportAt = home.routineAt()
	}
	if len(s.unsent.reports) > 0 {
		s.restUntil = now + flushInterval
	}
}

// isDue reports whether the stream's exchange should leave now (rule W45). If routine parts have to wait, it sets the
// timer for them.
func (s *session) isDue(st *stream, isHome bool, now time.Duration) bool {
	at, raise := st.routineAt(), st.planned.total-st.credit.total
	hasReports := isHome && len(s.unsent.reports) > 0 && st.takesReports()
	switch {
	case len(st.parts) > 0, s.draining, raise < 0, raise >= maxReports:
		return true
	case isHome && s.hasReleases, hasReports && s.reportsAreUrgent(at):
		return true
	case hasReports, st.creditChanged(), isHome && len(s.unannounced) > 0:
		return s.reached(at, now)
	}
	return false
}

// routineAt returns the uptime from which outcomes, notes, Started and more credit may be sent.
func (st *stream) routineAt() time.Duration {
	at := st.lastExchange + time.Duration(float64(st.interval)*st.jitter)
	if count := len(st.unconfirmed); count > 0 && st.interval > 0 {
		return max(at, st.unconfirmed[count-1].sent+longestConfirmWait)
	}
	return at
}

// add puts a message into the stream's next exchange, and thereby makes that exchange due.
func (st *stream) add(part *pb.WorkerMessage) { st.parts = append(st.parts, part) }

// sendParts sends the added messages as one exchange (rule W44).
func (st *stream) sendParts() {
	parts := st.parts
	st.parts, st.hasReports = nil, false
	for some := range slices.Chunk(parts, maxParts) {
		st.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Exchange{Exchange: &pb.WorkerExchange{Messages: some}}})
	}
}
