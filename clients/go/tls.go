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

// tlsFiles holds the paths that the environment names.
type tlsFiles struct{ authority, certificate, key string }

// renewingTLS reads the files for each connection, so renewed ones need no restart.
type renewingTLS struct {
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
	return renewingTLS{first, files}, err
}

// ClientHandshake fails while the files are half replaced, and gRPC then connects again.
func (r renewingTLS) ClientHandshake(ctx context.Context, host string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	current, err := r.files.read()
	if err != nil {
		// An error with a gRPC status would end the call.
		return nil, nil, errors.New(err.Error())
	}
	return current.ClientHandshake(ctx, host, raw)
}

func (r renewingTLS) Clone() credentials.TransportCredentials {
	return renewingTLS{r.TransportCredentials.Clone(), r.files}
}

func (f tlsFiles) read() (credentials.TransportCredentials, error) {
	config := &tls.Config{}
	if f.authority != "" {
		authority, err := readNamedFile("RAFTSCHED_TLS_AUTHORITY", f.authority)
		if err != nil {
			return nil, err
		}
		if config.RootCAs = x509.NewCertPool(); !config.RootCAs.AppendCertsFromPEM(authority) {
			return nil, invalid("RAFTSCHED_TLS_AUTHORITY", "%s holds no PEM certificate", f.authority)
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
			return nil, invalid("RAFTSCHED_TLS_CERTIFICATE", "must be a PEM file that fits RAFTSCHED_TLS_KEY: %v", err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return credentials.NewTLS(config), nil
}
