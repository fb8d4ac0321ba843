package raftsched

import (
	"context"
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
	// How long creates use CreateJob after a new stream has failed.
	unaryFallback = time.Minute
)

// preferStream marks a call of CreateJob that may travel on a SendJobs stream.
var preferStream grpc.CallOption = streamOption{}

type streamOption struct{ grpc.EmptyCallOption }

// sendPool holds the SendJobs streams to one address. Each stream carries one create at a time. An idle stream does
// not count as a user of its channel, and ends when the channel is closed.
type sendPool struct {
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
	call   pb.JobService_SendJobsClient
	expiry *time.Timer
}

// delivery describes how far one attempt of a call got.
type delivery struct {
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
	for mayReuse := true; ctx.Err() == nil && proto.Size(send) <= maxSendBytes; mayReuse = false {
		stream := p.take(channel, headers, mayReuse)
		if stream == nil {
			break
		}
		isNew := stream.call == nil
		outcome, sent, err := stream.exchange(ctx, send)
		p.release(stream, err == nil)
		got.reached = stream.call != nil
		if err == nil {
			return got, unpackOutcome(outcome, response)
		}
		unsupported := status.Code(err) == codes.Unimplemented
		if hasErrorInfo(err) && !unsupported && (isNew || sent) {
			return got, err
		}
		if unsupported || isNew && sent && ctx.Err() != context.Canceled {
			p.fallBack()
		}
		if ctx.Err() != nil {
			return got, status.FromContextError(ctx.Err()).Err()
		}
		// io.EOF stands for the status OK, by which a node promises that the message had no effect.
		got.lost = got.lost || sent && !unsupported && err != io.EOF
		if isNew {
			break
		}
	}
	got.reached, err = invokeUnary(ctx, channel, pb.JobService_CreateJob_FullMethodName, request, response)
	return got, err
}

// take returns an idle or a new stream, or nil if the create must use CreateJob. It closes the idle streams that have
// another channel or other headers, and all of them unless mayReuse is set.
func (p *sendPool) take(channel *grpc.ClientConn, headers metadata.MD, mayReuse bool) *sendStream {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.busy == maxSendStreams || time.Now().Before(p.unaryUntil) {
		return nil
	}
	p.busy++
	for last := len(p.idle) - 1; last >= 0; last-- {
		stream := p.idle[last]
		p.idle = slices.Delete(p.idle, last, last+1)
		expired := !stream.expiry.Stop()
		if mayReuse && !expired && stream.channel == channel && maps.EqualFunc(stream.headers, headers, slices.Equal) {
			return stream
		}
		stream.cancel()
	}
	ctx, cancel := context.WithCancel(metadata.NewOutgoingContext(context.Background(), headers))
	return &sendStream{channel: channel, headers: headers, ctx: ctx, cancel: cancel}
}

// release keeps a stream for later creates if it has responded and is still open, and closes it otherwise.
func (p *sendPool) release(stream *sendStream, responded bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.busy--
	if !responded || stream.ctx.Err() != nil {
		stream.cancel()
		return
	}
	stream.expiry = time.AfterFunc(sendStreamIdleTimeout, stream.cancel)
	p.idle = append(p.idle, stream)
}

func (p *sendPool) fallBack() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unaryUntil = time.Now().Add(unaryFallback)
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
	if s.call == nil {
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
