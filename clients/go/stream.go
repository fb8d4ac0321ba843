package raftsched

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	pb "raftsched/raftschedv1"
)

// A node that leaves so many messages unread has stopped reading.
const mostQueued = 4096

var errSilent = errors.New("the node does not answer")

// stream is a worker's connection to one node. The session's lock guards it.
type stream struct {
	queued chan *pb.WorkerMessage
	cancel context.CancelCauseFunc
	// proven: the node has renewed the session, so it reaches a quorum. closing: nothing more may be sent.
	proven, closing bool
	// Credit, in totals since the stream began.
	granted, announced, received int
	// The heartbeats and reports without an answer.
	heartbeats  []heartbeat
	unconfirmed map[uint64]sentReports
}

func (st *stream) usable() bool { return st.proven && !st.closing }

func (st *stream) credit() int { return st.granted - st.received }

func (st *stream) send(message *pb.WorkerMessage) {
	if st.closing {
		return
	}
	select {
	case st.queued <- message:
	default:
		st.drop()
	}
}

// closeSend ends the worker's side after the queued messages. The node's last answers still arrive.
func (st *stream) closeSend() {
	if !st.closing {
		st.closing = true
		close(st.queued)
	}
}

func (st *stream) drop() {
	st.cancel(errSilent)
	st.closeSend()
}

// stayConnected keeps a stream to the node until ctx ends. A refusal ends only a worker that never had a session: any
// other waits for a new token.
func (s *session) stayConnected(ctx context.Context, address string) {
	pause, reported := firstPause, false
	for ctx.Err() == nil {
		began := time.Now()
		joined, err := s.connect(ctx, address)
		// A node that is going away welcomes and dismisses at once.
		if joined && time.Since(began) > longestPause {
			pause, reported = firstPause, false
		}
		var closed, first bool
		failure := fromRPC(err)
		s.change(func() {
			closed, first = s.closed, s.lastHeartbeat.sequence == 0
			if failure.Reason == "WRONG_CLUSTER" && len(s.streams) == 0 && !s.valid() {
				s.lose("another cluster has taken the place of the session's")
			}
		})
		refusals := []codes.Code{codes.InvalidArgument, codes.Unauthenticated, codes.PermissionDenied}
		switch {
		case closed || ctx.Err() != nil:
			return
		case first && slices.Contains(refusals, failure.Code):
			s.change(func() { s.refusal = failure })
			return
		case err != nil && !reported:
			s.Logger.Warn("no stream to a node; trying again", "node", address, "error", err)
			reported = true
		}
		pause = backOff(ctx, pause)
	}
}

// connect serves one stream to its end. Each stream has a new connection, since the last may have gone silent.
func (s *session) connect(ctx context.Context, address string) (joined bool, err error) {
	channel, err := s.client.config.dial(address)
	if err != nil {
		return false, err
	}
	defer channel.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer func() {
		if errors.Is(err, io.EOF) {
			err = nil
		} else if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
	}()
	call, err := pb.NewWorkerServiceClient(channel).Connect(s.client.config.withIdentity(ctx))
	if err != nil {
		return false, err
	}
	st := &stream{queued: make(chan *pb.WorkerMessage, mostQueued), cancel: cancel, unconfirmed: map[uint64]sentReports{}}
	// The reason for a failed write arrives through Recv.
	go func() {
		for message := range st.queued {
			if call.Send(message) != nil {
				return
			}
		}
		_ = call.CloseSend()
	}()
	defer s.change(func() { s.leave(st) })
	if joined, err = s.join(st, call); !joined {
		return false, err
	}
	for {
		message, err := call.Recv()
		if err != nil {
			return true, err
		}
		s.change(func() { s.receive(st, message) })
	}
}

// join says Hello, and adds the stream to the session if the node welcomes it.
func (s *session) join(st *stream, call pb.WorkerService_ConnectClient) (joined bool, err error) {
	s.opening.Lock()
	letOthersJoin := sync.OnceFunc(s.opening.Unlock)
	defer letOthersJoin()
	hello := &pb.Hello{Worker: s.Name, Queues: s.Queues, Handlers: slices.Sorted(maps.Keys(s.handlers)), SendsReceipts: true}
	s.locked(func() {
		hello.Session, hello.ClusterId = s.id, s.cluster
		if s.closed {
			st.drop()
		}
		st.send(&pb.WorkerMessage{Message: &pb.WorkerMessage_Hello{Hello: hello}})
	})
	if hello.Session != 0 {
		letOthersJoin()
	}
	defer time.AfterFunc(connectTimeout, func() { st.cancel(errSilent) }).Stop()
	answer, err := call.Recv()
	s.change(func() {
		welcome := answer.GetWelcome()
		switch {
		case s.id != hello.Session || s.closed:
		case answer.GetSessionLost() != nil:
			s.lose(answer.GetSessionLost().Reason)
		case welcome != nil:
			if s.id == 0 {
				s.Logger.Info("the worker has a session", "name", s.Name, "queues", s.Queues)
			}
			s.id, s.cluster = welcome.Session, welcome.ClusterId
			s.ttl = time.Duration(welcome.SessionTtlMs) * time.Millisecond
			s.heartbeatInterval = time.Duration(welcome.HeartbeatIntervalMs) * time.Millisecond
			s.startedAfter = time.Duration(welcome.StartedAfterMs) * time.Millisecond
			s.streams = append(s.streams, st)
			s.sendHeartbeat(st)
			joined = true
		}
	})
	return joined, err
}

// leave removes a stream that has ended. Its messages may be lost, so others will repeat them.
func (s *session) leave(st *stream) {
	st.closeSend()
	if i := slices.Index(s.streams, st); i >= 0 {
		s.streams = slices.Delete(s.streams, i, i+1)
		s.takeBackReports(st, uptime())
		s.forgetToldOver(st)
	}
}

func (s *session) receive(st *stream, message *pb.ServerMessage) {
	if !slices.Contains(s.streams, st) {
		return // The stream belongs to a lost session.
	}
	switch message := message.Message.(type) {
	case *pb.ServerMessage_LeaseBatch:
		s.onBatch(st, message.LeaseBatch)
	case *pb.ServerMessage_CancelExecution:
		s.onCancel(st, message.CancelExecution)
	case *pb.ServerMessage_Confirm:
		s.onConfirm(st, message.Confirm)
	case *pb.ServerMessage_Renewed:
		s.onRenewed(st, message.Renewed.Sequence)
	case *pb.ServerMessage_Drain:
		st.closeSend()
	case *pb.ServerMessage_SessionLost:
		s.lose(message.SessionLost.Reason)
	}
}
