package raftsched

import (
	"slices"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A stream is probed when a report has had no Confirm for this long.
	probeAfter = time.Second
	// A node counts as hung only if it is this many times slower than the node that has overtaken it.
	hungFactor = 3
)

// renewals holds the state of the session's heartbeats, which also detect hung nodes. The session's lock guards it.
type renewals struct {
	lastHeartbeat heartbeat
	// heartbeatOver is the stream that last had its turn in the rotation.
	heartbeatOver *stream
	// renewed is the highest sequence that a node has renewed, and renewalTime is how long that took.
	renewed     uint64
	renewalTime time.Duration
	// nextProbe is the uptime before which no stream is probed.
	nextProbe time.Duration
}

type heartbeat struct {
	sequence uint64
	sent     time.Duration
}

// checkStreams drops the streams of hung nodes (rules W25 and W26), and adds the heartbeats that are due.
func (s *session) checkStreams(now time.Duration) {
	for _, st := range s.streams {
		if len(st.heartbeats) > 0 {
			oldest, limit := st.heartbeats[0], s.ttl*6/10
			if oldest.sequence < s.renewed {
				limit = min(limit, max(s.heartbeatInterval, hungFactor*s.renewalTime))
			}
			if s.reached(oldest.sent+limit, now) {
				st.drop()
			}
		}
		for len(st.unconfirmed) > 0 && s.reached(st.unconfirmed[0].sent+confirmTimeout, now) {
			s.requeueReports(st, 0)
		}
		if len(st.unconfirmed) > 0 && s.reached(st.unconfirmed[0].sent+probeAfter+st.interval, now) {
			s.probe(st, now)
		}
	}
	s.warnClients()
	// Counting from the renewal makes the workers that one round has renewed return together (rule W25).
	interval := s.heartbeatInterval + min(s.renewalTime, s.heartbeatInterval/10)
	if home := s.home(); home != nil && s.renewed < s.lastHeartbeat.sequence {
		// A busy node is slow to respond, and early heartbeats would make it busier still.
		interval = min(s.heartbeatInterval, s.heartbeatInterval/2+home.interval)
	}
	if st := s.streamAfter(s.heartbeatOver); st != nil && s.reached(s.lastHeartbeat.sent+interval, now) {
		s.heartbeatOver = st
		s.addHeartbeat(st, now)
	}
}

// warnClients has this process's calls avoid the nodes that the streams have found unusable (rule W61).
func (s *session) warnClients() {
	for _, address := range s.client.config.Nodes {
		isTrusted := func(st *stream) bool { return st.address == address && st.usable() && !st.suspect }
		if len(s.streams) > 0 && !s.closed && !slices.ContainsFunc(s.streams, isTrusted) {
			avoidedUntil.Store(address, time.Now().Add(2*s.heartbeatInterval))
		}
	}
}

// probe sends a heartbeat on a slow stream, and a later one on another stream. If only the later one is renewed,
// checkStreams drops the slow stream.
func (s *session) probe(slow *stream, now time.Duration) {
	other := s.streamAfter(s.heartbeatOver)
	if other == slow {
		other = s.streamAfter(slow)
	}
	if slow.usable() && other != slow && s.reached(s.nextProbe, now) {
		s.addHeartbeat(slow, now)
		s.addHeartbeat(other, now)
		s.heartbeatOver, s.nextProbe = other, now+s.heartbeatInterval
	}
}

// addEarlyHeartbeat adds a heartbeat that would otherwise need an exchange of its own before the next routine one.
func (s *session) addEarlyHeartbeat(st *stream, now time.Duration) {
	early := min(st.interval, s.heartbeatInterval/2)
	if now+early >= s.lastHeartbeat.sent+s.heartbeatInterval && st == s.streamAfter(s.heartbeatOver) {
		s.heartbeatOver = st
		s.addHeartbeat(st, now)
	}
}

func (s *session) addHeartbeat(st *stream, now time.Duration) {
	s.lastHeartbeat = heartbeat{s.lastHeartbeat.sequence + 1, now}
	st.heartbeats = append(st.heartbeats, s.lastHeartbeat)
	message := &pb.Heartbeat{Sequence: s.lastHeartbeat.sequence, Draining: s.draining, IsStalled: s.isStalled(now)}
	for token := range s.batches {
		message.HeldTokens = append(message.HeldTokens, token)
	}
	for _, one := range s.streams {
		if one.arriving != 0 {
			message.HeldTokens = append(message.HeldTokens, one.arriving)
		}
	}
	for l := range s.overstaying {
		if l.awaited && !slices.Contains(message.HeldTokens, l.Token) {
			message.HeldTokens = append(message.HeldTokens, l.Token)
		}
	}
	st.add(&pb.WorkerMessage{Message: &pb.WorkerMessage_Heartbeat{Heartbeat: message}})
	s.wakeBy(now + s.heartbeatInterval/2)
}

func (s *session) onRenewed(st *stream, sequence uint64) {
	i := slices.IndexFunc(st.heartbeats, func(h heartbeat) bool { return h.sequence == sequence })
	if i < 0 {
		return
	}
	sent := st.heartbeats[i].sent
	// A longer gap was an outage, in which no report could get through.
	s.watchReports(min(max(sent-s.renewedSent, 0), 2*s.heartbeatInterval))
	s.validUntil, s.renewedSent = max(s.validUntil, sent+s.ttl), max(s.renewedSent, sent)
	if sequence > s.renewed {
		s.renewed, s.renewalTime = sequence, uptime()-sent
	}
	st.heartbeats, st.renewed, st.suspect = st.heartbeats[i+1:], true, false
}
