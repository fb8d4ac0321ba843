package raftsched

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

const (
	// Proxies allow about 100 streams on a connection, and other calls need some of them.
	maxSendStreams = 32
	// A larger request uses CreateJob, so that it never meets the size limit of a stream's message.
	maxSendBytes = 512 << 10
	// A node ends an idle stream after 45 s.
	sendStreamIdleTimeout = 30 * time.Second
	// A node sends a stream's headers at once. Without them, a balancer may have led the stream to a hung node.
	headersTimeout = time.Second
	// How long no stream is opened after a new one has failed.
	unaryFallback = time.Minute
)

var errNoHeaders = errors.New("the headers of a new stream are overdue")

// preferStream marks a call of CreateJob that may travel on a SendJobs stream.
var preferStream grpc.CallOption = streamOption{}

type streamOption struct{ grpc.EmptyCallOption }

// sendPool holds the SendJobs streams to one address. Each stream carries one create at a time. Behind an HTTP/2
// balancer, each may lead to another node, so a stream that works stays in use when its channel is replaced.
type sendPool struct {
	acquire func() (channel *grpc.ClientConn, release func())

	mu sync.Mutex
	// idle has the most recently used stream last, and busy counts the streams that carry a create.
	idle       []*sendStream
	busy       int
	unaryUntil time.Time
}

type sendStream struct {
	channel *grpc.ClientConn
	headers metadata.MD
	ctx     context.Context
	cancel  context.CancelFunc
	// call is nil until the first send, and expiry runs while the stream is idle.
	call      pb.JobService_SendJobsClient
	expiry    *time.Timer
	responded time.Time
}

// delivery describes how far one attempt of a call got.
type delivery struct {
	// channel has carried the attempt's last request.
	channel *grpc.ClientConn
	// reached means that the attempt's last request had a connection.
	reached bool
	// lost means that a stream broke while it carried the request, which may have taken effect.
	lost bool
}

// create makes one attempt of a create, on a stream if possible and otherwise with CreateJob. ctx has a deadline.
func (p *sendPool) create(
	ctx context.Context, channel *grpc.ClientConn, request *pb.CreateJobRequest, response *pb.CreateJobResponse,
) (got delivery, err error) {
	send, headers := newSend(ctx, request)
	for ctx.Err() == nil && proto.Size(send) <= maxSendBytes {
		stream := p.take(headers)
		if stream == nil {
			break
		}
		isNew := stream.call == nil
		outcome, sent, err := stream.exchange(ctx, send)
		got.channel, got.reached = stream.channel, stream.call != nil
		if err == nil {
			err = unpackOutcome(outcome, response)
			p.release(stream, !cannotServe(err))
			return got, err
		}
		p.release(stream, false)
		if err == errNoHeaders && ctx.Err() == nil {
			got.lost = true
			continue
		}
		unsupported := status.Code(err) == codes.Unimplemented
		if hasErrorInfo(err) && !unsupported && (isNew || sent) {
			return got, err
		}
		if unsupported || isNew && (sent || got.lost) && ctx.Err() != context.Canceled {
			p.fallBack(unaryFallback)
		}
		if ctx.Err() != nil {
			return got, status.FromContextError(ctx.Err()).Err()
		}
		// io.EOF stands for the status OK, by which a node promises that the message had no effect.
		got.lost = got.lost || sent && !unsupported && err != io.EOF
		if isNew {
			break
		}
		p.closeIdle(time.Now())
	}
	got.channel = channel
	got.reached, err = invokeUnary(ctx, channel, pb.JobService_CreateJob_FullMethodName, request, response)
	// If CreateJob fails too, streaming was not the problem.
	if cannotServe(err) {
		p.fallBack(0)
	}
	return got, err
}

// take returns an idle or a new stream, or nil if the create must use CreateJob. It closes the idle streams that have
// other headers.
func (p *sendPool) take(headers metadata.MD) *sendStream {
	p.mu.Lock()
	defer p.mu.Unlock()
	for last := len(p.idle) - 1; last >= 0; last-- {
		stream := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		if stream.expiry.Stop() && maps.EqualFunc(stream.headers, headers, slices.Equal) {
			p.busy++
			return stream
		}
		stream.cancel()
	}
	if p.busy == maxSendStreams || time.Now().Before(p.unaryUntil) {
		return nil
	}
	p.busy++
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(context.Background(), headers))
	channel, release := p.acquire()
	context.AfterFunc(ctx, release)
	return &sendStream{channel: channel, headers: headers, ctx: ctx, cancel: cancel}
}

// closeIdle closes the idle streams that have not responded since that time.
func (p *sendPool) closeIdle(since time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for len(p.idle) > 0 && !p.idle[0].responded.After(since) {
		p.idle[0].expiry.Stop()
		p.idle[0].cancel()
		p.idle = slices.Delete(p.idle, 0, 1)
	}
}

// release keeps a stream for later creates if its node can serve and it is still open, and closes it otherwise.
func (p *sendPool) release(stream *sendStream, canServe bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy--
	if !canServe || stream.ctx.Err() != nil {
		stream.cancel()
		return
	}
	stream.expiry = time.AfterFunc(sendStreamIdleTimeout, stream.cancel)
	stream.responded = time.Now()
	p.idle, p.unaryUntil = append(p.idle, stream), time.Time{}
}

func (p *sendPool) fallBack(duration time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unaryUntil = time.Now().Add(duration)
}

// exchange sends one create and waits for its outcome. If ctx ends first, it closes the stream.
func (s *sendStream) exchange(ctx context.Context, send *pb.Send) (_ *pb.CreateOutcome, sent bool, err error) {
	stop := context.AfterFunc(ctx, s.cancel)
	defer func() {
		// AfterFunc cancels in another goroutine, which might run only after the next create has taken the stream.
		if !stop() {
			s.cancel()
		}
	}()
	isNew := s.call == nil
	if isNew {
		if s.call, err = pb.NewJobServiceClient(s.channel).SendJobs(s.ctx); err != nil {
			return nil, false, err
		}
	}
	deadline, _ := ctx.Deadline()
	timeoutMs := uint32(max(0, time.Until(deadline).Milliseconds()) + 1)
	// Send returns io.EOF if the stream has ended already. Recv then returns its status.
	if err = s.call.Send(&pb.SendJobsRequest{Sends: []*pb.Send{send}, TimeoutMs: timeoutMs}); err == nil {
		sent = true
	} else if err != io.EOF {
		return nil, false, err
	}
	if isNew {
		overdue := time.AfterFunc(headersTimeout, s.cancel)
		// If the stream has ended, Recv returns its status.
		_, _ = s.call.Header()
		if !overdue.Stop() {
			return nil, sent, errNoHeaders
		}
	}
	response, err := s.call.Recv()
	if err != nil {
		return nil, sent, err
	}
	if len(response.Outcomes) != 1 || response.Outcomes[0].Outcome == nil {
		return nil, sent, status.Error(codes.Internal, "the response does not have exactly one outcome")
	}
	return response.Outcomes[0], sent, nil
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

// unpackOutcome fills in the response, or returns the error, as CreateJob would.
func unpackOutcome(outcome *pb.CreateOutcome, response *pb.CreateJobResponse) error {
	if failed := outcome.GetError(); failed != nil {
		return status.ErrorProto(&statuspb.Status{Code: failed.Code, Message: failed.Message, Details: failed.Details})
	}
	proto.Merge(response, outcome.GetCreated())
	return nil
}
