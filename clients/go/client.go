package raftsched

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	pb "raftsched/raftschedv1"
)

const (
	// An attempt without an answer doubles the next one's time: a node that hangs must not use up the whole call.
	firstAttempt = 3 * time.Second
	firstPause   = 50 * time.Millisecond
	longestPause = 2 * time.Second
	// A node that has failed, or was silent, is the last choice for so long.
	sitOutAfterError   = time.Second
	sitOutAfterSilence = 15 * time.Second
)

// Client makes calls over all nodes of a cluster. Share one among all goroutines.
//
// A call moves on to the next node until one answers. A change gets a request id, so it is carried out once however
// often it is sent. A read sees at least the client's own changes. Errors are of the type [*Error].
//
// Client is a [grpc.ClientConnInterface], so all of this holds for the generated stubs too:
//
//	raftschedv1.NewJobServiceClient(client).PauseJob(ctx, &raftschedv1.PauseJobRequest{Id: job.Id})
type Client struct {
	config Config
	nodes  []*node

	mu   sync.Mutex
	turn int
	// The highest Raft index in any answer.
	index uint64
}

type node struct {
	channel      *grpc.ClientConn
	sitsOutUntil time.Time
}

// NewClient checks the configuration. The client connects at its first call.
func NewClient(config Config) (*Client, error) {
	config, err := config.complete()
	if err != nil {
		return nil, err
	}
	client := &Client{config: config, turn: mathrand.N(len(config.Nodes))}
	for _, address := range config.Nodes {
		channel, err := config.dial(address)
		if err != nil {
			return nil, errors.Join(err, client.Close())
		}
		client.nodes = append(client.nodes, &node{channel: channel})
	}
	return client, nil
}

// Close ends the connections, and the calls that are under way.
func (c *Client) Close() error {
	var errs []error
	for _, node := range c.nodes {
		errs = append(errs, node.channel.Close())
	}
	return errors.Join(errs...)
}

// Invoke makes a unary call for a generated stub.
func (c *Client) Invoke(ctx context.Context, method string, request, answer any, options ...grpc.CallOption) error {
	if _, bounded := ctx.Deadline(); !bounded {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, c.config.Timeout)
		defer cancel()
	}
	message := proto.Clone(request.(proto.Message))
	requestID := c.prepare(message.ProtoReflect())
	// The error of a call that runs out of time: a node's answer tells more than the network's.
	var telling *Error
	inDoubt := false
	patience, pause := firstAttempt, firstPause
	for attempt := 1; ; attempt++ {
		node := c.pick()
		var reached peer.Peer
		attemptCtx, cancel := context.WithTimeout(c.config.withIdentity(ctx), patience)
		err := node.channel.Invoke(attemptCtx, method, message, answer, append(slices.Clip(options), grpc.Peer(&reached))...)
		cancel()
		if err == nil {
			if indexed, ok := answer.(interface{ GetIndex() uint64 }); ok {
				c.saw(indexed.GetIndex())
			}
			return nil
		}
		failure := fromRPC(err)
		failure.RequestID = requestID
		if index, err := strconv.ParseUint(failure.Metadata["index"], 10, 64); err == nil {
			c.saw(index)
		}
		// Full disks refuse this attempt, but prove nothing about an earlier one.
		if inDoubt && failure.Reason == "DISKS_NEARLY_FULL" {
			return outcomeUnknown(failure)
		}
		if !failure.retryable() && (ctx.Err() == nil || !failure.fromNetwork()) {
			return failure
		}
		if requestID != "" && (failure.Reason == ErrOutcomeUnknown || failure.fromNetwork() && reached.Addr != nil) {
			inDoubt = true
		}
		if telling == nil || !failure.fromNetwork() || telling.fromNetwork() && ctx.Err() == nil {
			telling = failure
		}
		if failure.Code == codes.DeadlineExceeded {
			patience *= 2
			c.sitOut(node, sitOutAfterSilence)
		} else {
			c.sitOut(node, sitOutAfterError)
		}
		if attempt%len(c.nodes) == 0 {
			pause = backOff(ctx, pause)
		}
		if telling.cause = ctx.Err(); telling.cause != nil {
			if inDoubt {
				return outcomeUnknown(telling)
			}
			if telling.Reason == ErrUnavailable {
				telling.Message = fmt.Sprintf("no node answers at %s: check the addresses, and that both sides use TLS "+
					"or neither does (%s)", strings.Join(c.config.Nodes, ", "), telling.Message)
			}
			return telling
		}
	}
}

// NewStream opens a stream for a generated stub, at the first node that can be reached. A stream that breaks is not
// opened again, and its errors are gRPC's own.
func (c *Client) NewStream(ctx context.Context, kind *grpc.StreamDesc, method string, options ...grpc.CallOption) (stream grpc.ClientStream, err error) {
	ctx = c.config.withIdentity(ctx)
	for range c.nodes {
		node := c.pick()
		if stream, err = node.channel.NewStream(ctx, kind, method, options...); err == nil {
			return stream, nil
		}
		c.sitOut(node, sitOutAfterSilence)
	}
	return nil, fromRPC(err)
}

// prepare fills in the request id and the read options, where the request has such fields. It returns the id.
func (c *Client) prepare(request protoreflect.Message) string {
	if bulk, ok := request.Interface().(*pb.BulkCreateJobsRequest); ok {
		for _, create := range bulk.GetRequests() {
			c.prepare(create.ProtoReflect())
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
		request.Set(id, protoreflect.ValueOfString(rand.Text()))
	}
	return request.Get(id).String()
}

func (c *Client) saw(index uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.index = max(c.index, index)
}

// pick returns the next node in turn that does not sit out. If all do, each gets its turn.
func (c *Client) pick() *node {
	c.mu.Lock()
	defer c.mu.Unlock()
	for range len(c.nodes) + 1 {
		c.turn = (c.turn + 1) % len(c.nodes)
		if time.Now().After(c.nodes[c.turn].sitsOutUntil) {
			break
		}
	}
	return c.nodes[c.turn]
}

func (c *Client) sitOut(node *node, duration time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	node.sitsOutUntil = time.Now().Add(duration)
}

func outcomeUnknown(last *Error) *Error {
	unknown := *last
	unknown.Reason, unknown.Message = ErrOutcomeUnknown, "the request may still be carried out: "+last.Message
	return &unknown
}

// backOff waits for about this pause, and returns the next one.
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
