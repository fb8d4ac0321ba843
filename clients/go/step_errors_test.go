package raftsched

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "raftsched/raftschedv1"
)

var errDeclined = errors.New("declined")

type (
	fieldErrors []string
	codeError   struct{ Code int }
	httpError   struct{ Status int }
	bankError   struct {
		codeError
		Body     string `json:"-"`
		Response *http.Response
		Cause    error
		Retry    func()
	}
)

func (fieldErrors) Error() string         { return "invalid" }
func (codeError) Error() string           { return "refused" }
func (*httpError) Error() string          { return "HTTP error" }
func (e *httpError) Is(target error) bool { return target == errDeclined && e.Status == 402 }
func (e *httpError) StatusCode() int      { return e.Status }

func remembered(err error) error {
	return rebuildError("step", recordError(err, errorDetails{}, &tokenSource{}))
}

func as[T any](err error) (target T) {
	errors.As(err, &target)
	return target
}

func TestARememberedErrorMatchesWhatItsOriginalMatched(t *testing.T) {
	RegisterError[*httpError]()
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	_, timeout := (&net.Dialer{Deadline: time.Unix(1, 0)}).Dial("tcp", listener.Addr().String())
	_, missing := os.Open(t.TempDir() + "/missing")
	sentinels := []error{
		errDeclined, io.EOF, context.DeadlineExceeded, context.Canceled, fs.ErrNotExist, syscall.ENOENT, ErrInvalidField,
		ErrNameTaken, ErrWaitTimeout, codeError{1}, codeError{2}, status.Error(codes.NotFound, "a"), status.Error(codes.Aborted, "a"),
	}
	for _, original := range append(sentinels,
		timeout, missing, invalid("a", "b"), &httpError{402}, &httpError{500}, &bankError{Cause: io.EOF}, fieldErrors{"a"},
		fmt.Errorf("card: %w", errors.Join(errDeclined, missing)), RetryAfter(WithClass(missing, "app.Gone"), time.Minute),
	) {
		// A step may return the remembered error of a step inside it.
		for _, err := range []error{remembered(original), remembered(remembered(original))} {
			for _, target := range sentinels {
				if errors.Is(err, target) != errors.Is(original, target) {
					t.Errorf("%q and its original differ for %q", err, target)
				}
			}
			equal(t, status.Code(err), status.Code(original))
			equal(t, failureOf(err, &tokenSource{}).String(), failureOf(original, &tokenSource{}).String())
		}
	}
	equal(t, as[net.Error](remembered(timeout)).Timeout(), true)
	equal(t, as[interface{ StatusCode() int }](remembered(&httpError{402})).StatusCode(), 402)
}

func TestARememberedErrorKeepsItsExportedFields(t *testing.T) {
	response := &http.Response{StatusCode: 429, Request: &http.Request{}}
	original := &bankError{codeError{51}, "by rst_" + strings.Repeat("a", 32), response, io.EOF, func() {}}
	err := remembered(errors.Join(original, fieldErrors{"name"}, &fs.PathError{Path: "a", Err: syscall.ENOENT}))
	bank := as[*bankError](err)
	equal(t, []any{bank.Code, bank.Body, errors.Is(bank.Cause, io.EOF)}, []any{51, "by ***", true})
	equal(t, bank.Response, &http.Response{StatusCode: 429})
	equal(t, as[fieldErrors](err), fieldErrors{"name"})
	equal(t, as[syscall.Errno](as[*fs.PathError](err).Err), syscall.ENOENT)
	equal(t, as[*httpError](err), nil)
}

func TestAnOversizedErrorKeepsWhatFits(t *testing.T) {
	large := &bankError{codeError: codeError{51}, Body: strings.Repeat("<", 20_000)}
	large.Cause = large
	record := recordError(errors.Join(fmt.Errorf("%s: %w", large.Body, errDeclined), large), errorDetails{}, &tokenSource{})
	err := rebuildError("step", record)
	equal(t, len(record.Details) <= maxDetailsBytes, true)
	equal(t, errors.Is(err, errDeclined), true)
	equal(t, as[*bankError](err).Code, 51)
	equal(t, remembered((*net.OpError)(nil)).Error(), "<nil>")
}

func TestStoredErrorsAreReadFromAnySDK(t *testing.T) {
	const own = `{"go_parts":[{"type":"*errors.errorString","text":"declined","is":["714784118a4cf533"]}]}`
	for _, details := range []string{own, "", `{"args":[51]}`, "[1]"} {
		err := rebuildError("card", &pb.StepError{Message: "declined", ErrorClass: "shop.Declined", Details: []byte(details)})
		equal(t, failureOf(err, &tokenSource{}).ErrorClass, "shop.Declined")
		equal(t, errors.Is(err, errDeclined), details == own)
	}
}

type toolError struct{ Stderr []byte }

func (*toolError) Error() string { return "exit status 1" }

func TestBytesInARememberedErrorAreMasked(t *testing.T) {
	record := recordError(&toolError{[]byte("no postgres://u:hunter2@db/x")}, errorDetails{}, &tokenSource{})
	var failed *toolError
	equal(t, errors.As(rebuildError("step", record), &failed), true)
	equal(t, string(failed.Stderr), "no postgres://u:***@db/x")
}
