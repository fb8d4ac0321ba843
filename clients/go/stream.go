package raftsched

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"regexp"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	pb "raftsched/raftschedv1"
)

// If this many messages are queued for a node, it is assumed to have stopped reading, and its stream is dropped.
const maxQueued = 4096

var errUnresponsive = errors.New("the node does not respond")

// stream is a worker's connection to one node. The session's lock guards it.
type stream struct {
	address string
	queued  chan *pb.WorkerMessage
	cancel  context.CancelCauseFunc
	// node comes from the Welcome message.
	node uint32
	// renewed means that the node has renewed the session, which shows that it can reach a quorum. closing means that
	// nothing more may be sent.
	renewed, closing bool
	// suspect means that the node has asked for a retry since its last renewal, so it may have lost its quorum.
	suspect bool
	// parts holds the messages of the next exchange. hasReports means that an Ack or a Fail is among them.
	parts      []*pb.WorkerMessage
	hasReports bool
	// interval is the node's latest exchange interval. It is multiplied by jitter, and counts from the uptime
	// lastExchange.
	interval, lastExchange time.Duration
	jitter                 float64
	// credit is what the node may still send, and planned is what the next exchange will change that to.
	credit, planned credit
	// received counts the executions that have arrived, the last of them at the uptime lastBatch.
	received  int
	lastBatch time.Duration
	// kinds holds the job kinds of the previous batch (rule W47).
	kinds []*pb.JobKind
	// The heartbeats and reports that the node has not confirmed yet, oldest first.
	heartbeats  []heartbeat
	unconfirmed []sentReports
	fragments
}

func (st *stream) usable() bool { return st.renewed && !st.closing }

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

// closeSend half-closes the stream after the queued messages. The node's remaining responses still arrive.
func (st *stream) closeSend() {
	st.sendParts()
	if !st.closing {
		st.closing = true
		close(st.queued)
	}
}

func (st *stream) drop() {
	st.cancel(errUnresponsive)
	st.closeSend()
}

// stayConnected keeps a stream to the node open until ctx ends. If the node rejects a worker that has never had a
// session, Run returns the error. A worker that has had a session keeps retrying, because its token may be replaced.
func (s *session) stayConnected(ctx context.Context, address string) {
	// logged is the cause that was logged last in this outage.
	pause, logged := firstPause, ""
	var dialer rotatingDialer
	for ctx.Err() == nil {
		began := time.Now()
		joined, err := s.connect(ctx, address, &dialer)
		// The backoff is reset only after a stream that lasted, because a node that is shutting down accepts a stream
		// and then closes it immediately.
		if joined && time.Since(began) > longestPause {
			pause, logged = firstPause, ""
		}
		var closed, first bool
		failure := fromRPC(err, s.client.config.tokens)
		s.change(func() {
			closed, first = s.closed, s.lastHeartbeat.sequence == 0
			now := uptime()
			if failure.Reason == "WRONG_CLUSTER" && len(s.streams) == 0 && !s.valid(now) && !s.outlastsOutage(now) {
				s.lose("the nodes now belong to a different cluster")
			}
		})
		refusals := []codes.Code{codes.InvalidArgument, codes.Unauthenticated, codes.PermissionDenied}
		switch {
		case closed || ctx.Err() != nil:
			return
		case first && slices.Contains(refusals, failure.Code):
			s.change(func() { s.fatal = failure })
			return
		case err != nil && causeOf(failure) != logged:
			s.Logger.Warn("no stream to a node; trying again", "node", address, "error", err)
			logged = causeOf(failure)
		}
		pause = backOff(ctx, pause)
	}
}

var numbers = regexp.MustCompile(`[0-9]+`)

// causeOf returns a text that is equal for errors with the same cause. Ports and times differ between attempts.
func causeOf(failure *Error) string { return numbers.ReplaceAllString(failure.Error(), "") }

// connect opens one stream and serves it until it ends. Each stream gets a new connection, because the previous
// connection may be dead.
func (s *session) connect(ctx context.Context, address string, dialer *rotatingDialer) (joined bool, err error) {
	channel, err := s.client.config.dial(address, dialer)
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
	st := &stream{address: address, queued: make(chan *pb.WorkerMessage, maxQueued), cancel: cancel}
	// The writer ignores errors, because Recv returns the reason for a failed Send.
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

// join sends Hello, and adds the stream to the session if the node responds with Welcome.
func (s *session) join(st *stream, call pb.WorkerService_ConnectClient) (joined bool, err error) {
	s.opening.Lock()
	letOthersJoin := sync.OnceFunc(s.opening.Unlock)
	defer letOthersJoin()
	hello := &pb.Hello{
		Worker: s.Name, Queues: s.Queues, Handlers: slices.Sorted(maps.Keys(s.handlers)),
		SendsReceipts: true, UsesExchanges: true, AcceptsLargePayloads: true, UsesFragments: true, ClaimsStarts: true,
		ServesOutput: true, ServedNamespace: s.Namespace,
	}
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
	defer time.AfterFunc(connectTimeout, func() { st.cancel(errUnresponsive) }).Stop()
	response, err := call.Recv()
	s.change(func() {
		welcome := response.GetWelcome()
		switch {
		case s.id != hello.Session || s.closed:
		case response.GetSessionLost() != nil:
			s.lose(response.GetSessionLost().Reason)
		case welcome != nil && !welcome.UsesExchanges:
			message := "the node at " + st.address + " is too old for this worker: upgrade the nodes first"
			s.fatal = &Error{Code: codes.FailedPrecondition, Reason: "NODE_TOO_OLD", Message: message}
		case welcome != nil:
			if s.id == 0 {
				s.Logger.Info("the worker has a session", "name", s.Name, "queues", s.Queues)
			}
			s.id, s.cluster = welcome.Session, welcome.ClusterId
			s.ttl = time.Duration(welcome.SessionTtlMs) * time.Millisecond
			s.heartbeatInterval = time.Duration(welcome.HeartbeatIntervalMs) * time.Millisecond
			s.startedAfter = time.Duration(welcome.StartedAfterMs) * time.Millisecond
			st.node, st.nextBytes = welcome.Node, firstFragmentBytes
			s.streams = append(s.streams, st)
			slices.SortStableFunc(s.streams, func(a, b *stream) int { return cmp.Compare(a.node, b.node) })
			s.addHeartbeat(st, uptime())
			joined = true
		}
	})
	return joined, err
}

// leave removes a stream that has ended. Its messages may have been lost, so they are sent again on other streams.
func (s *session) leave(st *stream) {
	st.closeSend()
	if i := slices.Index(s.streams, st); i >= 0 {
		s.streams = slices.Delete(s.streams, i, i+1)
		for len(st.unconfirmed) > 0 {
			s.requeueReports(st, 0)
		}
		s.resendUnconfirmable(st)
	}
}

func (s *session) receive(st *stream, message *pb.ServerMessage) {
	if !slices.Contains(s.streams, st) {
		return // The stream belongs to a lost session.
	}
	switch message := message.Message.(type) {
	case *pb.ServerMessage_Exchange:
		st.interval = time.Duration(message.Exchange.IntervalMs) * time.Millisecond
		for _, part := range message.Exchange.Messages {
			s.receive(st, part)
		}
	case *pb.ServerMessage_LeaseBatch:
		s.onBatch(st, message.LeaseBatch)
	case *pb.ServerMessage_CancelExecution:
		s.onCancel(st, message.CancelExecution)
	case *pb.ServerMessage_OutputRequest:
		s.onOutputRequest(st, message.OutputRequest)
	case *pb.ServerMessage_Confirm:
		s.onConfirm(st, message.Confirm)
	case *pb.ServerMessage_Renewed:
		s.onRenewed(st, message.Renewed.Sequence)
	case *pb.ServerMessage_Fragment:
		s.onFragment(st, message.Fragment)
	case *pb.ServerMessage_FragmentReceipt:
		s.oldestWaited = 0
		st.onFragmentReceipt(message.FragmentReceipt)
	case *pb.ServerMessage_Drain:
		st.closeSend()
	case *pb.ServerMessage_SessionLost:
		s.lose(message.SessionLost.Reason)
	}
}
