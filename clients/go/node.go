package raftsched

import (
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// node holds a client's channel to one address. After a call without a response, the channel is replaced: a firewall
// may have forgotten the connection, or the name may lead elsewhere now. It is also replaced if the node cannot serve,
// because a balancer may lead a new connection to another node. The calls and streams on a replaced channel may finish.
type node struct {
	address string
	dial    func() (*grpc.ClientConn, error)
	// The client's lock guards avoidUntil, and timedOut, which says that a timeout has set it.
	avoidUntil time.Time
	timedOut   bool
	sends      sender

	mu      sync.Mutex
	current *grpc.ClientConn
	// users counts the calls and streams of each open channel, plus one for being current. At 0, the channel is closed.
	users  map[*grpc.ClientConn]int
	closed bool
}

// avoidedUntil maps each address that a worker in this process has found unusable to the time.Time until which all
// clients avoid it.
var avoidedUntil sync.Map

// isAvoided reports whether the node is only a last resort. The caller holds the client's lock.
func (n *node) isAvoided(now time.Time) bool {
	until, isKnown := avoidedUntil.Load(n.address)
	return !now.After(n.avoidUntil) || isKnown && now.Before(until.(time.Time))
}

func newNode(config Config, address string) (*node, error) {
	var dialer rotatingDialer
	dial := func() (*grpc.ClientConn, error) { return config.dial(address, &dialer) }
	channel, err := dial()
	if err != nil {
		return nil, err
	}
	n := &node{address: address, dial: dial, current: channel, users: map[*grpc.ClientConn]int{channel: 1}}
	n.sends.node = n
	return n, nil
}

// acquire returns the current channel, which stays open until release is called.
func (n *node) acquire() (channel *grpc.ClientConn, release func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	channel = n.current
	n.users[channel]++
	return channel, sync.OnceFunc(func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.dropUser(channel)
	})
}

// replace gives later calls a new channel, unless another call has replaced this one already.
func (n *node) replace(suspect *grpc.ClientConn) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || n.current != suspect {
		return nil
	}
	channel, err := n.dial()
	if err == nil {
		n.current, n.users[channel] = channel, 1
		n.dropUser(suspect)
	}
	return err
}

func (n *node) dropUser(channel *grpc.ClientConn) {
	if n.users[channel]--; n.users[channel] == 0 {
		delete(n.users, channel)
		// Closing a dead connection can take seconds. It fails only if the channel is closed already.
		go channel.Close()
	}
}

func (n *node) isClosed() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.closed
}

func (n *node) close() (err error) {
	n.mu.Lock()
	n.closed = true
	channels := slices.Collect(maps.Keys(n.users))
	n.mu.Unlock()
	for _, channel := range channels {
		err = errors.Join(err, channel.Close())
	}
	return err
}
