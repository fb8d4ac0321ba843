package raftsched

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

func TestAPolicyMatchesEveryTypeInTheChain(t *testing.T) {
	for want, err := range map[string]error{
		"errors.errorString []":              fmt.Errorf("a: %w", io.EOF),
		"fs.PathError [errors.errorString]":  Permanent(&os.PathError{Err: io.EOF}),
		"fs.PathError [syscall.Errno]":       &os.PathError{Err: syscall.ENOENT},
		"errors.errorString [syscall.Errno]": errors.Join(io.EOF, syscall.ENOENT),
		"syscall.Errno [fs.PathError]":       errors.Join(syscall.ENOENT, &os.PathError{Err: io.EOF}),
		"app.Gone []":                        WithClass(&os.PathError{Err: io.EOF}, "app.Gone"),
	} {
		failure := failureOf(err, &tokenSource{})
		equal(t, fmt.Sprint(failure.ErrorClass, " ", failure.ErrorBases), want)
	}
}

func TestWrappersKeepASuccess(t *testing.T) {
	equal(t, errors.Join(RetryAfter(nil, time.Minute), Permanent(nil), WithClass(nil, "a")), nil)
}

func TestSecretsAreMaskedInErrorsAndLogs(t *testing.T) {
	tokens, digits := &tokenSource{token: "own/token-1"}, strings.Repeat("a1", 16)
	key := "-----BEGIN PRIVATE KEY-----\n" + digits + "\n-----END PRIVATE KEY-----"
	for _, secret := range []string{"own/token-1", "own%2Ftoken-1", "rst_" + digits, "whsec_" + digits, key} {
		padding := strings.Repeat(".", maxErrorBytes-6)
		equal(t, strings.TrimPrefix(failureOf(errors.New(padding+secret), tokens).Error, padding), masked)
		equal(t, fromRPC(errors.New(secret), tokens).Message, masked)
		var log strings.Builder
		slog.New(maskingHandler{slog.NewTextHandler(&log, nil), tokens}).Warn("failed", "error", errors.New(secret))
		equal(t, strings.HasSuffix(log.String(), "error=***\n"), true)
	}
	equal(t, (&tokenSource{token: "test"}).mask("a test of Bearer test"), "a test of Bearer ***")
}

func TestAFailedReloadIsLoggedOncePerOutage(t *testing.T) {
	var log strings.Builder
	tokens := &tokenSource{path: filepath.Join(t.TempDir(), "token"), logger: slog.New(slog.NewTextHandler(&log, nil))}
	var used []string
	for _, content := range []string{"secret-1", "", "", "secret-2", ""} {
		equal(t, os.WriteFile(tokens.path, []byte(content), 0o600), nil)
		tokens.read = time.Time{}
		used = append(used, tokens.get())
	}
	equal(t, used, []string{"secret-1", "secret-1", "secret-1", "secret-2", "secret-2"})
	equal(t, strings.Count(log.String(), "is empty"), 2)
	equal(t, tokens.mask("secret-1 secret-2"), "*** ***")
}
