package raftsched

import (
	"context"
	"errors"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	pb "raftsched/raftschedv1"
)

// arrival is a create at a scriptedNode. Its message is nil if it came by CreateJob.
type arrival struct {
	ctx       context.Context
	requestID string
	message   *pb.SendJobsRequest
	reply     chan error
}

func (a arrival) connection() string {
	remote, _ := peer.FromContext(a.ctx)
	return remote.Addr.String()
}

// scriptedNode lets a test decide each create. An error ends the stream, and io.EOF ends it with OK.
type scriptedNode struct {
	pb.UnimplementedJobServiceServer
	client   *Client
	arrivals chan arrival
	// hangsOnce makes the next stream get no headers.
	hangsOnce atomic.Bool
}

func newScriptedNode(t *testing.T) *scriptedNode {
	listener, server := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	n := &scriptedNode{arrivals: make(chan arrival, 100)}
	n.client = must(NewClient(Config{Nodes: []string{listener.Addr().String()}}))
	pb.RegisterJobServiceServer(server, n)
	go server.Serve(listener)
	t.Cleanup(func() { n.client.Close(); server.Stop() })
	return n
}

func (n *scriptedNode) decide(ctx context.Context, request *pb.CreateJobRequest, message *pb.SendJobsRequest) error {
	reply := make(chan error, 1)
	n.arrivals <- arrival{ctx, request.GetRequestId(), message, reply}
	select {
	case err := <-reply:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (n *scriptedNode) CreateJob(ctx context.Context, request *pb.CreateJobRequest) (*pb.CreateJobResponse, error) {
	return &pb.CreateJobResponse{}, n.decide(ctx, request, nil)
}

func (n *scriptedNode) SendJobs(stream pb.JobService_SendJobsServer) error {
	if n.hangsOnce.Swap(false) {
		<-stream.Context().Done()
		return nil
	}
	stream.SendHeader(nil)
	for {
		message, err := stream.Recv()
		if err == nil {
			err = n.decide(stream.Context(), message.Sends[0].Request, message)
		}
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		created := []*pb.CreateOutcome{{Outcome: &pb.CreateOutcome_Created{}}}
		stream.Send(&pb.SendJobsResponse{Outcomes: slices.Repeat(created, len(message.Sends))})
	}
}

func (n *scriptedNode) create(ctx context.Context) <-chan error {
	done := make(chan error, 1)
	go func() { _, err := n.client.Create(ctx, "mail", nil); done <- err }()
	return done
}

func (n *scriptedNode) respond(err error) arrival {
	next := <-n.arrivals
	next.reply <- err
	return next
}

func (n *scriptedNode) createOne(ctx context.Context) arrival {
	done := n.create(ctx)
	return must(n.respond(nil), <-done)
}

func (n *scriptedNode) awaitWaiting(count int) {
	for sends, waiting := &n.client.nodes[0].sends, 0; waiting < count; runtime.Gosched() {
		sends.mu.Lock()
		waiting = len(sends.waiting)
		sends.mu.Unlock()
	}
}

func refusal(code codes.Code, reason string, details map[string]string) error {
	info := &errdetails.ErrorInfo{Domain: "raftsched", Reason: reason, Metadata: details}
	return must(status.New(code, reason).WithDetails(info)).Err()
}

func TestAStreamOutlastsARejectedCreateButNotItsIdleTimeout(t *testing.T) {
	ctx, client := t.Context(), testClient(t)
	sends := &client.nodes[0].sends
	equal(t, must(client.Create(ctx, "mail", nil, After(time.Hour))).Handler, "mail")
	stream := sends.stream
	_, err := client.Create(ctx, "", nil)
	equal(t, err.(*Error).Field, "job.handler")
	equal(t, sends.stream == stream, true)
	stream.expiry.Reset(0)
	<-stream.call.Context().Done()
	must(client.Create(ctx, "mail", nil, After(time.Hour)))
	equal(t, sends.stream != stream, true)
}

func TestConcurrentCreatesGetTheirOwnJobs(t *testing.T) {
	client := testClient(t)
	var creates sync.WaitGroup
	for i := range byte(128) {
		creates.Go(func() {
			equal(t, must(client.Create(t.Context(), "mail", []byte{i}, After(time.Hour))).Payload, []byte{i})
		})
	}
	creates.Wait()
}

func TestOtherHeadersNeedAnotherStreamButATraceDoesNot(t *testing.T) {
	ctx, n := t.Context(), newScriptedNode(t)
	first := n.createOne(ctx)
	traced := n.createOne(metadata.AppendToOutgoingContext(ctx, "traceparent", "parent", "tracestate", "a=1"))
	send := traced.message.Sends[0]
	equal(t, []string{send.Traceparent, send.Tracestate}, []string{"parent", "a=1"})
	equal(t, traced.ctx == first.ctx && traced.message.TimeoutMs > 0, true)
	n.client.config.tokens.token = "new"
	last := n.createOne(ctx)
	equal(t, metadata.ValueFromIncomingContext(last.ctx, "authorization"), []string{"Bearer new"})
	<-first.ctx.Done()
	n.client.Close()
	<-last.ctx.Done()
}

func TestCreatesShareTheNextMessageAndACancelledOneKeepsTheStream(t *testing.T) {
	n := newScriptedNode(t)
	ctx, cancel := context.WithCancel(t.Context())
	done, held := n.create(ctx), <-n.arrivals
	unsent, second, third := n.create(ctx), n.create(t.Context()), n.create(t.Context())
	n.awaitWaiting(3)
	cancel()
	err := <-done
	equal(t, errors.Is(err, ErrOutcomeUnknown) && errors.Is(err, context.Canceled), true)
	err = <-unsent
	equal(t, !errors.Is(err, ErrOutcomeUnknown) && errors.Is(err, context.Canceled), true)
	held.reply <- nil
	next := must(n.respond(nil), errors.Join(<-second, <-third))
	equal(t, next.ctx == held.ctx && len(next.message.Sends) == 2, true)
}

func TestACallThatTheNodeCancelsIsRepeated(t *testing.T) {
	n := newScriptedNode(t)
	n.client.nodes[0].sends.fallBack(unaryFallback)
	done := n.create(t.Context())
	first := n.respond(status.Error(codes.Canceled, "stopping"))
	equal(t, must(n.respond(nil), <-done).requestID, first.requestID)
}

func TestACreateOnADeadStreamIsRepeatedAndInDoubtUnlessItEndedWithOK(t *testing.T) {
	broken := status.Error(codes.Unavailable, "reset")
	for end, want := range map[error]Reason{io.EOF: "DISKS_NEARLY_FULL", broken: ErrOutcomeUnknown} {
		n := newScriptedNode(t)
		n.createOne(t.Context())
		done := n.create(t.Context())
		first, second := n.respond(end), n.respond(refusal(codes.ResourceExhausted, "DISKS_NEARLY_FULL", nil))
		equal(t, second.requestID, first.requestID)
		equal(t, second.message != nil, true)
		equal(t, (<-done).(*Error).Reason, want)
	}
}

func TestCreatesAreUnaryForAWhileIfTheFirstStreamFails(t *testing.T) {
	t.Parallel()
	for _, hangs := range []bool{false, true} {
		n := newScriptedNode(t)
		done, first := n.create(t.Context()), <-n.arrivals
		if !hangs {
			first.reply <- status.Error(codes.Unimplemented, "unknown method")
		}
		second := must(n.respond(nil), <-done)
		equal(t, second.requestID, first.requestID)
		equal(t, second.message == nil && n.createOne(t.Context()).message == nil, true)
		n.client.nodes[0].sends.fallBack(0)
		equal(t, n.createOne(t.Context()).message != nil, true)
	}
}

func TestAStreamWithoutHeadersGivesWayToAnotherStream(t *testing.T) {
	t.Parallel()
	n := newScriptedNode(t)
	n.hangsOnce.Store(true)
	equal(t, n.createOne(t.Context()).message != nil, true)
}

func TestANodeThatCannotServeGetsAnotherConnectionWhileOtherCallsFinish(t *testing.T) {
	for _, reason := range []string{"NO_QUORUM", "OUTCOME_UNKNOWN", "NODE_DRAINING"} {
		n := newScriptedNode(t)
		other := make(chan error)
		go func() {
			_, err := pb.NewJobServiceClient(n.client).CreateJob(t.Context(), &pb.CreateJobRequest{})
			other <- err
		}()
		held := <-n.arrivals
		done := n.create(t.Context())
		first, second := n.respond(refusal(codes.Unavailable, reason, nil)), n.respond(nil)
		equal(t, first.connection() != second.connection(), true)
		equal(t, <-done, nil)
		held.reply <- nil
		equal(t, <-other, nil)
		equal(t, n.createOne(t.Context()).ctx == second.ctx, true)
	}
}

func TestAnOverloadedNodeKeepsItsConnectionAndSetsTheDelay(t *testing.T) {
	t.Parallel()
	n := newScriptedNode(t)
	overloaded := func(delayMs string) error {
		return refusal(codes.ResourceExhausted, "OVERLOADED", map[string]string{"retry_after_ms": delayMs})
	}
	ctx, cancel := context.WithTimeout(t.Context(), firstAttemptTimeout)
	defer cancel()
	done := n.create(ctx)
	first, second := n.respond(overloaded("1")), n.respond(overloaded("3600000"))
	equal(t, second.connection(), first.connection())
	equal(t, (<-done).(*Error).Reason, "OVERLOADED")
	equal(t, len(n.arrivals), 0)
}

// lateContext ends some time after its deadline, as on a busy host.
type lateContext struct {
	context.Context
	deadline time.Time
}

func (c lateContext) Deadline() (time.Time, bool) { return c.deadline, true }

func TestNoRetryBeginsWithoutTimeForIt(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithTimeout(t.Context(), 4*firstPause)
	defer cancel()
	attempts := 0
	jobs := pb.NewJobServiceClient(newScriptedNode(t).client)
	_, err := jobs.CreateJob(lateContext{ctx, time.Now()}, &pb.CreateJobRequest{}, grpc.OnFinish(func(error) { attempts++ }))
	equal(t, errors.Is(err, context.DeadlineExceeded), true)
	equal(t, attempts <= 1, true)
}

func TestANodeThatRespondsAfterATimeoutIsNoLongerAvoided(t *testing.T) {
	n := newScriptedNode(t)
	node := n.client.nodes[0]
	n.client.avoid(node, avoidAfterTimeout)
	go func() { (<-n.arrivals).reply <- nil }()
	must(n.client.Create(context.Background(), "h", nil))
	if !node.avoidUntil.IsZero() {
		t.Fatal("the node is still avoided")
	}
}

func TestInvalidUTF8FailsOnlyItsOwnCreate(t *testing.T) {
	ctx, n := t.Context(), newScriptedNode(t)
	first := n.createOne(ctx)
	_, err := n.client.Create(ctx, "mail", nil, Label("place", "caf\xc3"))
	equal(t, status.Code(err), codes.Internal)
	err = <-n.create(metadata.AppendToOutgoingContext(ctx, "traceparent", "caf\xc3"))
	equal(t, status.Code(err), codes.Internal)
	equal(t, n.createOne(ctx).ctx == first.ctx, true)
}

func TestOnlyABacklogRefusesCreatesWithLessThanTwoRoundTripsLeft(t *testing.T) {
	for _, c := range []struct{ count, size, roundTrips, refused, sent int }{
		{1, maxSendBytes, 1, 0, 1}, {300, 1, 1, 50, 250}, {300, 1, 3, 0, 250}, {5, maxSendBytes / 2, 1, 3, 2},
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(c.roundTrips)*time.Hour)
		defer cancel()
		pending := &pendingSend{ctx: ctx, size: c.size, done: make(chan *pb.CreateOutcome, c.count)}
		s := sender{roundTrip: time.Hour, waiting: slices.Repeat([]*pendingSend{pending}, c.count)}
		equal(t, len(s.take()), c.sent)
		equal(t, len(pending.done), c.refused)
		for range len(pending.done) {
			equal(t, errorInfo(outcomeError(<-pending.done)).GetReason(), "OVERLOADED")
		}
	}
}

func TestAHungSetupEndsWithTheWaitAndNotWithTheConnectTimeout(t *testing.T) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	client := must(NewClient(Config{Nodes: []string{listener.Addr().String()}}))
	defer client.Close()
	sends := &client.nodes[0].sends
	sends.openStream().channel.Connect()
	// Once this is accepted, gRPC's own timeout runs, which would end the setup with Unavailable.
	defer must(listener.Accept()).Close()
	_, _, err := sends.exchange(nil, time.Millisecond)
	equal(t, status.Code(err), codes.Canceled)
}
