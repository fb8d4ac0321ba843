package raftsched

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
	"os"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// tlsFiles holds the paths from the RAFTSCHED_TLS_* environment variables.
type tlsFiles struct{ ca, certificate, key string }

// reloadingTLS reads the TLS files for each connection, so that certificates can be rotated without a restart.
type reloadingTLS struct {
	credentials.TransportCredentials
	files tlsFiles
}

func newSecurity(given *tls.Config) (credentials.TransportCredentials, error) {
	if given != nil {
		return credentials.NewTLS(given), nil
	}
	files := tlsFiles{os.Getenv("RAFTSCHED_TLS_AUTHORITY"), os.Getenv("RAFTSCHED_TLS_CERTIFICATE"), os.Getenv("RAFTSCHED_TLS_KEY")}
	if files == (tlsFiles{}) {
		return insecure.NewCredentials(), nil
	}
	first, err := files.read()
	return reloadingTLS{first, files}, err
}

// ClientHandshake fails while only some of the files have been replaced. gRPC then reconnects.
func (r reloadingTLS) ClientHandshake(ctx context.Context, host string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	current, err := r.files.read()
	if err != nil {
		// The gRPC status is stripped from the error, because it would fail the call instead of causing a reconnect.
		return nil, nil, errors.New(err.Error())
	}
	return current.ClientHandshake(ctx, host, raw)
}

func (r reloadingTLS) Clone() credentials.TransportCredentials {
	return reloadingTLS{r.TransportCredentials.Clone(), r.files}
}

func (f tlsFiles) read() (credentials.TransportCredentials, error) {
	config := &tls.Config{}
	if f.ca != "" {
		ca, err := readNamedFile("RAFTSCHED_TLS_AUTHORITY", f.ca)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(ca) {
			return nil, invalid("RAFTSCHED_TLS_AUTHORITY", "%s holds no PEM certificate", f.ca)
		}
	}
	if f.certificate != "" || f.key != "" {
		certificate, err := readNamedFile("RAFTSCHED_TLS_CERTIFICATE", f.certificate)
		if err != nil {
			return nil, err
		}
		key, err := readNamedFile("RAFTSCHED_TLS_KEY", f.key)
		if err != nil {
			return nil, err
		}
		pair, err := tls.X509KeyPair(certificate, key)
		if err != nil {
			return nil, invalid("RAFTSCHED_TLS_CERTIFICATE", "must be a PEM file that matches RAFTSCHED_TLS_KEY: %v", err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return credentials.NewTLS(config), nil
}
