// Package raftsched registers jobs with a raftsched cluster, and runs them.
//
// A [Client] calls the API, and fails over between the nodes. A [Worker] runs the functions that are registered with
// [Handle]. The package raftschedv1 contains the generated messages, and a stub for every call of the API.
package raftsched

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
)

const (
	devNodes        = "127.0.0.1:7101 127.0.0.1:7102 127.0.0.1:7103"
	maxMessageBytes = 64 << 20
	// The flow-control window of HTTP/2. gRPC would grow it to the same size at most.
	windowBytes    = 16 << 20
	connectTimeout = 5 * time.Second
)

// Config describes how to connect to a cluster. Fields that are not set are read from the environment.
type Config struct {
	// Nodes holds addresses as "host:port". Default: RAFTSCHED_NODES, or else the nodes of `raftsched dev`.
	Nodes []string
	// Token is sent with every call. Default: RAFTSCHED_TOKEN, or else the content of the file that
	// RAFTSCHED_TOKEN_FILE names. That file may be replaced while the program runs.
	Token string
	// TLS encrypts the connections. Default: the files RAFTSCHED_TLS_AUTHORITY, RAFTSCHED_TLS_CERTIFICATE and
	// RAFTSCHED_TLS_KEY, or else no encryption. Each new connection reads the files again.
	TLS *tls.Config
	// Caller is the name that the audit trail records for this client. Default: RAFTSCHED_CALLER, or else user@host.
	Caller string
	// Timeout bounds a call with all its retries, unless the call's context has a deadline. Default: 30 s.
	Timeout time.Duration

	tokens   *tokenSource
	security credentials.TransportCredentials
}

// complete fills in the defaults, and checks the result.
func (c Config) complete(logger *slog.Logger) (Config, error) {
	field := "Nodes"
	if len(c.Nodes) == 0 {
		field = "RAFTSCHED_NODES"
		if c.Nodes = strings.Fields(strings.ReplaceAll(os.Getenv(field), ",", " ")); len(c.Nodes) == 0 {
			c.Nodes = strings.Fields(devNodes)
		}
	}
	for _, address := range c.Nodes {
		host, port, _ := net.SplitHostPort(address)
		if _, err := strconv.ParseUint(port, 10, 16); err != nil || host == "" || strings.ContainsAny(host, `"'; `) {
			return c, invalid(field, `%q is not "host:port"`, address)
		}
	}
	c.Nodes = slices.Compact(slices.Sorted(slices.Values(c.Nodes)))
	if c.Timeout < 0 {
		return c, invalid("Timeout", "must not be negative")
	}
	c.Timeout = cmp.Or(c.Timeout, 30*time.Second)
	c.Caller = cmp.Or(c.Caller, os.Getenv("RAFTSCHED_CALLER"), userName()+"@"+hostName())
	var err error
	c.tokens, err = newTokenSource(c.Token, logger)
	if err == nil {
		c.security, err = newSecurity(c.TLS)
	}
	return c, err
}

// withIdentity adds the caller's name and the token to the metadata of a call.
func (c Config) withIdentity(ctx context.Context) context.Context {
	ctx = metadata.AppendToOutgoingContext(ctx, "raftsched-caller", url.PathEscape(c.Caller))
	if token := c.tokens.get(); token != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	}
	return ctx
}

// dial returns a channel to one node. The channel connects at its first call.
func (c Config) dial(address string, dialer *rotatingDialer) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(c.security),
		grpc.WithNoProxy(),
		grpc.WithContextDialer(dialer.dial),
		// With its adaptive windows, gRPC would ping the node after nearly every message that it receives.
		grpc.WithStaticStreamWindowSize(windowBytes),
		grpc.WithStaticConnWindowSize(windowBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, PermitWithoutStream: true}),
		// gRPC's default backoff grows to two minutes, but a restarted node should be used again within seconds.
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Config{BaseDelay: firstPause, Multiplier: 1.6, Jitter: 0.2, MaxDelay: longestPause},
			MinConnectTimeout: connectTimeout,
		}),
	)
}

// readNamedFile reads the file that an environment variable names. Its error omits the path, because the variable may
// have been set to the secret itself by mistake.
func readNamedFile(variable, path string) ([]byte, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return nil, invalid(variable, "must name a file that can be read: %v", errors.Unwrap(err))
	}
	return content, nil
}

func userName() string {
	if current, err := user.Current(); err == nil {
		return current.Username
	}
	return fmt.Sprint(os.Getuid())
}

func hostName() string {
	if name, err := os.Hostname(); err == nil {
		return name
	}
	return "unknown"
}
