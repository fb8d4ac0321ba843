package raftsched

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "raftsched/raftschedv1"
)

const (
	// Larger requests take turns, or on a slow network they would all time out together. Their attempts get extra time.
	largeRequestBytes, largeAtOnce = 1 << 20, 2
	slowestBytesPerSecond          = 200_000

	// The timeout of a call's first attempt. It is short so that a hanging node cannot use up the whole deadline, and
	// it doubles after each attempt that times out.
	firstAttemptTimeout = 3 * time.Second
	firstPause          = 50 * time.Millisecond
	longestPause        = 2 * time.Second
	// A retry needs this much time, or a tenth of a shorter call's. With less, it would probably time out, and so turn a
	// definite failure into an unknown outcome.
	shortestRetry = 100 * time.Millisecond
	// How long the client avoids a node after an error, and after a timeout.
	avoidAfterError   = time.Second
	avoidAfterTimeout = 15 * time.Second

	// A node without a quorum refuses a read with this header, instead of answering from its stale state. A read has it
	// in its first round of attempts only, so that it still gets an answer when no node has a quorum.
	preferQuorum = "raftsched-prefer-quorum"
)

// Client calls the API of a cluster. It is safe for concurrent use; share one among all goroutines.
//
// A call is retried on the next node until one responds. Every write gets a request id, so it takes effect only once,
// however often it is sent. A read sees at least the client's own writes. Errors have the type [*Error].
//
// Client implements [grpc.ClientConnInterface], so calls through the generated stubs behave in the same way:
//
//	raftschedv1.NewJobServiceClient(client).PauseJob(ctx, &raftschedv1.PauseJobRequest{Id: job.Id})
type Client struct {
	config Config
	nodes  []*node
	// harness, if set, responds to the calls in place of nodes.
	harness *Harness
	waits   longPolls
	ids     requestIDs
	// largeCalls has an item for each large request in flight.
	largeCalls chan struct{}
	// logger is set in the client of a worker or a harness, for the warnings of its executions.
	logger *slog.Logger

	mu     sync.Mutex
	cursor int
	// index is the highest Raft index in any response. Reads send it as their minimum index.
	index uint64
}

// NewClient validates the configuration and returns a client, which connects at its first call.
func NewClient(config Config) (*Client, error) { return newClient(config, slog.Default()) }

func newClient(config Config, logger *slog.Logger) (*Client, error) {
	config, err := config.complete(logger)
	if err != nil {
		return nil, err
	}
	client := &Client{config: config, cursor: mathrand.N(len(config.Nodes)), largeCalls: make(chan struct{}, largeAtOnce)}
	for _, address := range config.Nodes {
		node, err := newNode(config, address)
		if err != nil {
			return nil, errors.Join(err, client.Close())
		}
		client.nodes = append(client.nodes, node)
	}
	return client, nil
}

// Close closes the connections, and aborts the calls that are in flight.
func (c *Client) Close() error {
	var errs []error
	for _, node := range c.nodes {
		errs = append(errs, node.close())
	}
	return errors.Join(errs...)
}

// Invoke makes a unary call for a generated stub.
func (c *Client) Invoke(ctx context.Context, method string, request, response any, options ...grpc.CallOption) error {
	if err := checkLooseSend(ctx, request); err != nil {
		return err
	}
	if c.harness != nil {
		return c.harness.respond(method, request, response)
	}
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.config.Timeout)
		defer cancel()
	}
	deadline, _ := ctx.Deadline()
	retryBy := deadline.Add(-min(shortestRetry, time.Until(deadline)/10))
	var uploadTime time.Duration
	if size := proto.Size(request.(proto.Message)); size > largeRequestBytes {
		select {
		case c.largeCalls <- struct{}{}:
			defer func() { <-c.largeCalls }()
		case <-ctx.Done():
			failure := fromRPC(backlogged.Err(), c.config.tokens)
			failure.cause = ctx.Err()
			return failure
		}
		uploadTime = min(time.Duration(size)*time.Second/slowestBytesPerSecond, time.Until(deadline)/2)
	}
	message := proto.Clone(request.(proto.Message))
	var generated []string
	requestID, isFinal := c.prepare(message.ProtoReflect(), &generated), false
	defer func() { c.ids.end(generated, isFinal) }()
	_, isBulk := message.(*pb.BulkCreateJobsRequest)
	isRead := message.ProtoReflect().Descriptor().Fields().ByName("read") != nil
	create, isSend := message.(*pb.CreateJobRequest)
	isSend = isSend && slices.Contains(options, preferStream)
	// bestError is returned if the call runs out of time. An error from a node is preferred to a network error, because
	// it is more informative. inDoubt means that an earlier attempt of a write may have taken effect.
	var bestError *Error
	inDoubt := false
	timeout, pause := firstAttemptTimeout+timeAtNode(request)+uploadTime, firstPause
	for attempt := 1; ; attempt++ {
		node := c.pick()
		if isSend {
			if refusal := node.sends.awaitPause(ctx); refusal != nil {
				failure := fromRPC(refusal, c.config.tokens)
				if failure.RequestID = requestID; inDoubt {
					return outcomeUnknown(failure)
				}
				return failure
			}
		}
		token, began := c.config.tokens.get(), time.Now()
		attemptCtx, cancel := context.WithTimeout(c.config.withIdentity(ctx), timeout)
		if isRead && attempt <= max(len(c.nodes), 2) && c.hasAlternative(node) {
			attemptCtx = metadata.AppendToOutgoingContext(attemptCtx, preferQuorum, "1")
		}
		channel, release := node.acquire()
		var got delivery
		var err error
		if isSend {
			got, err = node.sends.create(attemptCtx, channel, create, response.(*pb.CreateJobResponse))
		} else {
			got.reached, err = invokeUnary(attemptCtx, channel, method, message, response, options...)
		}
		// gRPC cancels the calls of a node that is stopping. Neither the caller nor Close has asked for that.
		if status.Code(err) == codes.Canceled && ctx.Err() == nil && !node.isClosed() {
			err = status.Error(codes.Unavailable, status.Convert(err).Message())
		}
		cancel()
		release()
		if err == nil {
			isFinal = !inDoubt && !got.lost
			c.endTimeoutAvoidance(node)
			if indexed, ok := response.(interface{ GetIndex() uint64 }); ok {
				c.observeIndex(indexed.GetIndex())
			}
			return nil
		}
		failure := fromRPC(err, c.config.tokens)
		failure.RequestID = requestID
		if index, err := strconv.ParseUint(failure.Metadata["index"], 10, 64); err == nil {
			c.observeIndex(index)
		}
		inDoubt = inDoubt || got.lost
		// Retries with even less time would only lengthen the backlog.
		isTooLate := got.shed && attempt >= len(c.nodes) && deadline.Sub(began) <= timeout
		// This attempt was rejected, but an earlier attempt may still have taken effect.
		if inDoubt && (isTooLate || failure.Reason == "DISKS_NEARLY_FULL") {
			return outcomeUnknown(failure)
		}
		if ctx.Err() == nil && c.config.tokens.hasReplacement(token, failure) {
			continue
		}
		if isTooLate || !failure.retryable() && (ctx.Err() == nil || !failure.fromNetwork()) {
			return failure
		}
		if (requestID != "" || isBulk) && (failure.Reason == ErrOutcomeUnknown || failure.fromNetwork() && got.reached) {
			inDoubt = true
		}
		// gRPC may notice the deadline before ctx does.
		hasTime := ctx.Err() == nil && time.Now().Before(retryBy)
		if bestError == nil || !failure.fromNetwork() || bestError.fromNetwork() && hasTime {
			bestError = failure
		}
		// A connection that is still being set up when the caller's own deadline ends is not suspect.
		if !got.streamed && cannotServe(err) && (got.reached || time.Since(began) >= timeout) {
			if err := node.replace(channel); err != nil {
				return err
			}
		}
		delay := retryDelay(err)
		if failure.Code == codes.DeadlineExceeded {
			timeout *= 2
			c.avoid(node, avoidAfterTimeout)
		} else {
			c.avoid(node, max(avoidAfterError, delay*3/2))
		}
		if delay > 0 && !isSend {
			sleep(ctx, delay+mathrand.N(delay/2))
		} else if delay == 0 && attempt%len(c.nodes) == 0 {
			pause = backOff(ctx, pause)
		}
		if !time.Now().Before(retryBy) {
			<-ctx.Done()
		}
		if bestError.cause = ctx.Err(); bestError.cause != nil {
			if inDoubt {
				return outcomeUnknown(bestError)
			}
			if bestError.Reason == ErrUnavailable {
				bestError.Message = fmt.Sprintf("no node responds at %s: check the addresses, and that both sides use TLS "+
					"or neither does (%s)", strings.Join(c.config.Nodes, ", "), bestError.Message)
			}
			return bestError
		}
	}
}

// invokeUnary makes one attempt of a unary call, and reports whether it had a connection.
func invokeUnary(
	ctx context.Context, channel *grpc.ClientConn, method string, request, response any, options ...grpc.CallOption,
) (reached bool, err error) {
	var remote peer.Peer
	err = channel.Invoke(ctx, method, request, response, append(slices.Clip(options), grpc.Peer(&remote))...)
	return remote.Addr != nil, err
}

// NewStream opens a stream for a generated stub, on the first node that is reachable. A stream that breaks is not
// reopened, and returns plain gRPC errors.
func (c *Client) NewStream(ctx context.Context, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (stream grpc.ClientStream, err error) {
	if c.harness != nil {
		return nil, needsCluster(method)
	}
	ctx = c.config.withIdentity(ctx)
	for range c.nodes {
		node := c.pick()
		channel, release := node.acquire()
		onFinish := grpc.OnFinish(func(err error) {
			if cannotServe(err) && hasErrorInfo(err) {
				// If this fails, the channel stays in use.
				_ = node.replace(channel)
			}
			release()
		})
		if stream, err = channel.NewStream(ctx, kind, method, append(slices.Clip(options), onFinish)...); err == nil {
			return stream, nil
		}
		release()
		c.avoid(node, avoidAfterTimeout)
	}
	return nil, fromRPC(err, c.config.tokens)
}

// prepare fills in the request id and the read options, where the request has such fields. It returns the id, and
// adds each id that it has made to generated.
func (c *Client) prepare(request protoreflect.Message, generated *[]string) string {
	if bulk, ok := request.Interface().(*pb.BulkCreateJobsRequest); ok {
		for _, create := range bulk.GetRequests() {
			c.prepare(create.ProtoReflect(), generated)
		}
	}
	if !request.IsValid() {
		return ""
	}
	fields := request.Descriptor().Fields()
	if read := fields.ByName("read"); read != nil && !request.Has(read) {
		c.mu.Lock()
		request.Set(read, protoreflect.ValueOfMessage((&pb.ReadOptions{MinIndex: c.index}).ProtoReflect()))
		c.mu.Unlock()
	}
	id := fields.ByName("request_id")
	if id == nil {
		return ""
	}
	if !request.Has(id) {
		next := c.ids.next()
		*generated = append(*generated, next)
		request.Set(id, protoreflect.ValueOfString(next))
	}
	return request.Get(id).String()
}

func (c *Client) observeIndex(index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index = max(c.index, index)
}

// pick returns the next node in round-robin order that is not being avoided. If all nodes are, it rotates through all.
func (c *Client) pick() *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range len(c.nodes) + 1 {
		c.cursor = (c.cursor + 1) % len(c.nodes)
		if !c.nodes[c.cursor].isAvoided(time.Now()) {
			break
		}
	}
	return c.nodes[c.cursor]
}

// hasAlternative reports whether a retry may reach another node. A single address may be a load balancer's.
func (c *Client) hasAlternative(picked *node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	return len(c.nodes) == 1 || slices.ContainsFunc(c.nodes, func(n *node) bool { return n != picked && !n.isAvoided(now) })
}

func (c *Client) avoid(node *node, duration time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	node.avoidUntil = time.Now().Add(duration)
	node.timedOut = duration == avoidAfterTimeout
}

// endTimeoutAvoidance notes that a node does not hang. Callers with short deadlines would otherwise make the client
// avoid every node, and so rotate through a hung one too.
func (c *Client) endTimeoutAvoidance(node *node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if node.timedOut {
		node.avoidUntil, node.timedOut = time.Time{}, false
	}
}

func outcomeUnknown(last *Error) *Error {
	unknown := *last
	unknown.Reason, unknown.Message = ErrOutcomeUnknown, "the request may still take effect: "+last.Message
	return &unknown
}

// backOff sleeps for a random time between half of pause and pause, and returns the next, doubled pause.
func backOff(ctx context.Context, pause time.Duration) time.Duration {
	sleep(ctx, pause/2+mathrand.N(pause/2))
	return min(2*pause, longestPause)
}

func sleep(ctx context.Context, duration time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
}
