package raftsched

import (
	"context"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	// The limits of a message. A larger request uses CreateJob. A node's admission control counts at most 250 sends.
	maxSends     = 250
	maxSendBytes = 512 << 10
	// A node ends an idle stream after 45 s.
	sendStreamIdleTimeout = 30 * time.Second
	// A node sends a stream's headers at once. Without them, a balancer may have led the stream to a hung node.
	headersTimeout = time.Second
	// A connection whose setup was slow leads to a busy node, so its first response may take a multiple of the excess.
	usualSetup    = 150 * time.Millisecond
	slackPerSetup = 20
	maxSlack      = 10 * time.Second
	// The least time between two new streams, and thus between two connections that creates ask for.
	reopenInterval = 100 * time.Millisecond
	// How long creates use CreateJob after a new stream has failed. The first period is short, because a slow node looks
	// the same as a proxy that cannot stream.
	firstUnaryFallback = 5 * time.Second
	unaryFallback      = time.Minute
	// After a pause, the creates that have waited get this long to join the first message.
	gatherTime = 5 * time.Millisecond
)

var errNoHeaders = status.Error(codes.Unavailable, "the headers of a new stream are overdue")

// backlogged is the status of a create that the sender itself refuses. WithDetails cannot fail for these values.
var backlogged, _ = status.New(codes.ResourceExhausted, "this client creates jobs faster than the node accepts them").
	WithDetails(&errdetails.ErrorInfo{Domain: "raftsched", Reason: "OVERLOADED"})

var backloggedOutcome = failedOutcome(backlogged.Err())

// preferStream marks a call of CreateJob that may travel on a SendJobs stream.
var preferStream grpc.CallOption = streamOption{}

type streamOption struct{ grpc.EmptyCallOption }

// sender carries the creates to one address, on one stream with one message in flight. Creates that arrive meanwhile
// share the next message, so a slow node gets fewer messages, not more (rule C24).
type sender struct {
	node *node

	mu      sync.Mutex
	waiting []*pendingSend
	// While running, one goroutine sends the waiting creates, all of which have these headers.
	running    bool
	headers    metadata.MD
	unaryUntil time.Time
	// refusal is the error with which the node has asked for the latest pause, of at least delay.
	refusal     error
	delay       time.Duration
	pausedUntil time.Time

	// The remaining fields belong to that goroutine.
	stream *sendStream
	// When the latest stream was opened, and when a message was last served.
	opened, served time.Time
	// roundTrip is how long that message took.
	roundTrip time.Duration
	trouble
}

// trouble is what has gone wrong since a message was last served.
type trouble struct {
	failingSince time.Time
	timeouts     int
	// slack is the extra time for the response of a node that is known to be busy.
	slack                   time.Duration
	missedHeaders, fellBack bool
}

// pendingSend is one attempt of a create. The sender's lock guards got.
type pendingSend struct {
	ctx  context.Context
	send *pb.Send
	size int
	got  delivery
	// done receives the outcome, or nil if the create must use CreateJob.
	done chan *pb.CreateOutcome
}

type sendStream struct {
	channel *grpc.ClientConn
	headers metadata.MD
	ctx     context.Context
	cancel  context.CancelFunc
	// call is nil until the stream has a connection, and used is false until its first message.
	call pb.JobService_SendJobsClient
	used bool
	// expiry closes the stream if it is idle, or a response is overdue.
	expiry *time.Timer
}

// delivery describes how far one attempt of a call got.
type delivery struct {
	// streamed means that the attempt ended in a sender, which judges the connection itself.
	streamed bool
	// reached means that the attempt's last request had a connection.
	reached bool
	// lost means that a stream broke while it carried the request, which may have taken effect.
	lost bool
	// shed means that the sender refused the attempt, because it had too little time left for the backlog.
	shed bool
}

// create makes one attempt of a create, on the stream if possible and otherwise with CreateJob. ctx has a deadline.
func (s *sender) create(
	ctx context.Context, channel *grpc.ClientConn, request *pb.CreateJobRequest, response *pb.CreateJobResponse,
) (got delivery, err error) {
	send, headers := newSend(ctx, request)
	// A send that cannot be encoded would break the stream. As unknown fields, the bytes are not encoded again.
	wire, err := proto.Marshal(send)
	send.Reset()
	send.ProtoReflect().SetUnknown(wire)
	pending := &pendingSend{ctx: ctx, send: send, size: len(wire), done: make(chan *pb.CreateOutcome, 1)}
	if err == nil && s.enqueue(pending, headers) {
		var outcome *pb.CreateOutcome
		select {
		case outcome = <-pending.done:
		case <-ctx.Done():
			outcome = failedOutcome(status.FromContextError(ctx.Err()).Err())
		}
		s.mu.Lock()
		got = pending.got
		s.mu.Unlock()
		got.shed = outcome == backloggedOutcome
		if got.streamed = outcome != nil; got.streamed {
			proto.Merge(response, outcome.GetCreated())
			return got, outcomeError(outcome)
		}
	}
	got.reached, err = invokeUnary(ctx, channel, pb.JobService_CreateJob_FullMethodName, request, response)
	// If CreateJob fails too, streaming was not the problem.
	if cannotServe(err) {
		s.fallBack(0)
	}
	s.pauseFor(err)
	return got, err
}

// enqueue returns false if the create must use CreateJob.
func (s *sender) enqueue(pending *pendingSend, headers metadata.MD) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if pending.size > maxSendBytes || time.Now().Before(s.unaryUntil) || s.running && !sameHeaders(s.headers, headers) {
		return false
	}
	s.waiting = append(s.waiting, pending)
	if !s.running {
		s.running, s.headers = true, headers
		go s.run(s.pausedUntil.Add(gatherTime))
	}
	return true
}

// run sends messages until no create waits. It begins at start, if that is near.
func (s *sender) run(start time.Time) {
	time.Sleep(min(time.Until(start), gatherTime))
	for batch := s.take(); batch != nil; {
		outcomes, err := s.carry(batch)
		if err != nil {
			outcomes = slices.Repeat([]*pb.CreateOutcome{failedOutcome(err)}, len(batch))
		}
		for _, outcome := range outcomes {
			if s.pauseFor(outcomeError(outcome)) {
				s.slack = firstAttemptTimeout
				break
			}
		}
		// If nothing waits, the sender is idle before a caller can return with other headers.
		next := s.take()
		for at, outcome := range outcomes {
			batch[at].done <- outcome
		}
		batch = next
	}
}

// take returns the creates of the next message. If there are none, the goroutine must end.
func (s *sender) take() (batch []*pendingSend) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, size, fitting := time.Now(), 0, s.newestFitting()
	for len(s.waiting) > 0 && len(batch) < maxSends && size+s.waiting[0].size <= maxSendBytes {
		switch next := s.waiting[0]; {
		case next.ctx.Err() != nil:
		case now.Before(s.pausedUntil):
			next.done <- failedOutcome(s.refusal)
		case now.Before(s.unaryUntil):
			next.done <- nil
		case len(s.waiting) > fitting && longestTimeout(s.waiting[:1]) < 2*s.roundTrip:
			// Under a backlog, the oldest creates would fill every message and then expire in flight.
			next.done <- backloggedOutcome
		default:
			batch, size = append(batch, next), size+next.size
		}
		s.waiting[0], s.waiting = nil, s.waiting[1:]
	}
	s.running = batch != nil
	return batch
}

// newestFitting returns how many of the newest creates fit into one message. Any others are a backlog.
func (s *sender) newestFitting() (count int) {
	size := 0
	for _, pending := range slices.Backward(s.waiting) {
		if size += pending.size; count == maxSends || size > maxSendBytes {
			break
		}
		count++
	}
	return count
}

// carry sends one message, and decides whether to keep the stream and the connection. It returns the outcomes, an
// error for all creates, or neither if it has queued them again.
func (s *sender) carry(batch []*pendingSend) ([]*pb.CreateOutcome, error) {
	stream := s.openStream()
	began, isNew, timeout := time.Now(), !stream.used, longestTimeout(batch)
	if s.failingSince.IsZero() {
		s.failingSince = began
	}
	// The wait may outlast the callers, because a short deadline says nothing about the node.
	outcomes, sent, err := s.exchange(batch, max(timeout, firstAttemptTimeout<<min(s.timeouts, 2)))
	isOverdue := !stream.expiry.Reset(sendStreamIdleTimeout)
	if err != nil {
		stream.cancel()
	}
	if err == nil && !sent {
		return outcomes, nil
	}
	unsupported := status.Code(err) == codes.Unimplemented
	if err == nil || hasErrorInfo(err) && !unsupported && (isNew || sent) {
		isUnserved := func(outcome *pb.CreateOutcome) bool {
			return outcome.GetError() != nil && cannotServe(outcomeError(outcome))
		}
		if (err == nil || !cannotServe(err)) && !slices.ContainsFunc(outcomes, isUnserved) {
			s.served, s.roundTrip, s.trouble = time.Now(), time.Since(began), trouble{}
		} else if time.Since(began) < timeout/2 || time.Since(s.failingSince) > firstAttemptTimeout*3/4 {
			// The node has not merely run out of a short timeout.
			s.leave()
		}
		return outcomes, err
	}
	if isOverdue {
		s.timeouts, s.slack = s.timeouts+1, 0
		s.leave()
		err = status.Error(codes.DeadlineExceeded, "no response in time")
	}
	if stream.call == nil {
		return nil, err
	}
	isProven := time.Since(s.served) < sendStreamIdleTimeout
	if unsupported || isNew && err != errNoHeaders && !(isOverdue && isProven) {
		if unsupported || s.fellBack {
			s.fallBack(unaryFallback)
		} else {
			s.fallBack(firstUnaryFallback)
		}
		s.fellBack = true
	}
	if isOverdue {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, pending := range batch {
		// io.EOF stands for the status OK, by which a node promises that the message had no effect.
		pending.got = delivery{lost: pending.got.lost || sent && !unsupported && err != io.EOF}
	}
	s.waiting = append(batch, s.waiting...)
	return nil, nil
}

// openStream returns the stream, after replacing it if it has ended or has other headers.
func (s *sender) openStream() *sendStream {
	if old := s.stream; old != nil {
		if old.expiry.Stop() && old.ctx.Err() == nil && sameHeaders(old.headers, s.headers) {
			return old
		}
		if old.ctx.Err() != nil {
			time.Sleep(reopenInterval - time.Since(s.opened))
		}
		old.cancel()
	}
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(context.Background(), s.headers))
	channel, release := s.node.acquire()
	context.AfterFunc(ctx, release)
	expiry := time.AfterFunc(sendStreamIdleTimeout, cancel)
	s.stream = &sendStream{channel: channel, headers: s.headers, ctx: ctx, cancel: cancel, expiry: expiry}
	return s.stream
}

// leave gives up the stream and its connection.
func (s *sender) leave() {
	s.stream.cancel()
	// If this fails, the channel stays in use.
	_ = s.node.replace(s.stream.channel)
}

// exchange sends the creates whose callers still wait, and returns an outcome for each of batch, nil for the others.
func (s *sender) exchange(batch []*pendingSend, wait time.Duration) (outcomes []*pb.CreateOutcome, sent bool, err error) {
	stream := s.stream
	isNew := !stream.used
	if stream.call == nil {
		began := time.Now()
		stream.expiry.Reset(wait + s.slack)
		if stream.call, err = pb.NewJobServiceClient(stream.channel).SendJobs(stream.ctx); err != nil {
			return nil, false, err
		}
		s.opened, s.slack = time.Now(), max(s.slack, min(slackPerSetup*(time.Since(began)-usualSetup), maxSlack))
	}
	stream.expiry.Reset(wait + s.slack)
	message := &pb.SendJobsRequest{TimeoutMs: uint32(longestTimeout(batch).Milliseconds() + 1)}
	s.mu.Lock()
	for _, pending := range batch {
		if pending.got.reached = pending.ctx.Err() == nil; pending.got.reached {
			message.Sends = append(message.Sends, pending.send)
		}
	}
	s.mu.Unlock()
	if message.Sends == nil {
		return nil, false, nil
	}
	// Send returns io.EOF if the stream has ended already. Recv then returns its status.
	if err = stream.call.Send(message); err != nil && err != io.EOF {
		return nil, false, err
	}
	sent, stream.used = err == nil, true
	if isNew && !s.missedHeaders {
		overdue := time.AfterFunc(headersTimeout+s.slack, stream.cancel)
		_, _ = stream.call.Header()
		if s.missedHeaders = !overdue.Stop(); s.missedHeaders {
			return nil, sent, errNoHeaders
		}
	}
	response, err := stream.call.Recv()
	if err != nil {
		return nil, sent, err
	}
	isEmpty := func(outcome *pb.CreateOutcome) bool { return outcome.Outcome == nil }
	if outcomes = response.Outcomes; len(outcomes) != len(message.Sends) || slices.ContainsFunc(outcomes, isEmpty) {
		return nil, sent, status.Error(codes.Internal, "the response lacks the outcome of a send")
	}
	for at, pending := range batch {
		if !pending.got.reached {
			outcomes = slices.Insert(outcomes, at, nil)
		}
	}
	return outcomes, sent, nil
}

func (s *sender) fallBack(duration time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unaryUntil = time.Now().Add(duration)
}

// pauseFor pauses all creates if the error asks for that, and reports whether it does.
func (s *sender) pauseFor(err error) bool {
	delay := retryDelay(err)
	if delay > 0 {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.refusal, s.delay, s.pausedUntil = err, delay, time.Now().Add(delay+rand.N(delay/2))
	}
	return delay > 0
}

// awaitPause sleeps until the pause is over, if there is one. It returns the node's refusal at once if ctx would then
// lack the time to queue at the node, because a timeout would leave the outcome unknown.
func (s *sender) awaitPause(ctx context.Context) error {
	s.mu.Lock()
	until, refusal, delay := s.pausedUntil, s.refusal, s.delay
	s.mu.Unlock()
	if time.Now().After(until) {
		return nil
	}
	if deadline, _ := ctx.Deadline(); deadline.Sub(until) < min(delay, time.Second) {
		return refusal
	}
	sleep(ctx, time.Until(until))
	return nil
}

func longestTimeout(batch []*pendingSend) (longest time.Duration) {
	for _, pending := range batch {
		deadline, _ := pending.ctx.Deadline()
		longest = max(longest, time.Until(deadline))
	}
	return longest
}

// newSend moves the trace context from the metadata of ctx into a send, and returns the remaining headers.
func newSend(ctx context.Context, request *pb.CreateJobRequest) (*pb.Send, metadata.MD) {
	headers, _ := metadata.FromOutgoingContext(ctx)
	send := &pb.Send{Request: request}
	if parents := headers["traceparent"]; len(parents) == 1 {
		send.Traceparent, send.Tracestate = parents[0], strings.Join(headers["tracestate"], ",")
	}
	delete(headers, "traceparent")
	delete(headers, "tracestate")
	return send, headers
}

func sameHeaders(a, b metadata.MD) bool { return maps.EqualFunc(a, b, slices.Equal) }

// outcomeError returns the error that CreateJob would have returned, or nil.
func outcomeError(outcome *pb.CreateOutcome) error {
	if failed := outcome.GetError(); failed != nil {
		return status.ErrorProto(&statuspb.Status{Code: failed.Code, Message: failed.Message, Details: failed.Details})
	}
	return nil
}

func failedOutcome(err error) *pb.CreateOutcome {
	failed := status.Convert(err).Proto()
	return &pb.CreateOutcome{Outcome: &pb.CreateOutcome_Error{
		Error: &pb.CreateError{Code: failed.Code, Message: failed.Message, Details: failed.Details},
	}}
}
