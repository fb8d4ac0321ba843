package raftsched

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// How long a connection attempt runs alone before the next IP address is tried too, as in RFC 8305.
const nextAddressAfter = 250 * time.Millisecond

// rotatingDialer opens the successive connections to one "host:port". It prefers the IP address that it has used least
// recently, so that the replacement of a connection leads to another node if the name stands for several.
type rotatingDialer struct {
	mu sync.Mutex
	// used holds the IP addresses of earlier connections, the latest last.
	used []string
}

func (d *rotatingDialer) dial(ctx context.Context, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	ips, err := net.DefaultResolver.LookupHost(ctx, host)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	slices.SortStableFunc(ips, func(a, b string) int { return slices.Index(d.used, a) - slices.Index(d.used, b) })
	d.mu.Unlock()
	connection, ip, err := dialFirst(ctx, ips, port)
	if err == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.used = slices.DeleteFunc(d.used, func(old string) bool { return old == ip || !slices.Contains(ips, old) })
		d.used = append(d.used, ip)
	}
	return connection, err
}

// dialFirst starts to connect to one IP address after the other, and returns the first connection that succeeds.
func dialFirst(ctx context.Context, ips []string, port string) (_ net.Conn, ip string, err error) {
	type result struct {
		connection net.Conn
		ip         string
		err        error
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result)
	try := func(ip string) {
		connection, err := new(net.Dialer).DialContext(ctx, "tcp", net.JoinHostPort(ip, port))
		select {
		case results <- result{connection, ip, err}:
		case <-ctx.Done():
			if err == nil {
				connection.Close()
			}
		}
	}
	for started, failed := 0, 0; failed < len(ips); {
		if started < len(ips) {
			go try(ips[started])
			started++
		}
		select {
		case got := <-results:
			if got.err == nil {
				return got.connection, got.ip, nil
			}
			err = cmp.Or(err, got.err)
			failed++
		case <-time.After(nextAddressAfter):
		case <-ctx.Done():
			return nil, "", ctx.Err()
		}
	}
	return nil, "", err
}
