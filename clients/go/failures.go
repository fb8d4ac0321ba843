package raftsched

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	pb "raftsched/raftschedv1"
)

// The causes with which a worker ends a handler's context; see [context.Cause]. Only after ErrCancelled does the
// handler's outcome still count.
var (
	ErrCancelled  = errors.New("a caller has cancelled the execution")
	ErrRunTimeout = WithClass(errors.New("the run timeout is over"), "raftsched.RunTimeout")
	ErrLeaseLost  = errors.New("another worker may have the execution")
	ErrReplaced   = errors.New("the job's next occurrence replaces the execution")
	ErrShutdown   = errors.New("the worker shuts down")
)

const (
	maxErrorBytes = 4 << 10
	maxClassBytes = 200
	longestDelay  = 30 * 24 * time.Hour
)

// Permanent marks a handler's error as not worth a retry: the execution becomes a dead letter at once.
func Permanent(err error) error {
	return mark(err, func(failure *pb.Failure) { failure.Permanent = true })
}

// RetryAfter marks a handler's error with the delay of the next attempt, up to 30 days. The retry policy's limits on
// attempts and time still hold.
func RetryAfter(err error, delay time.Duration) error {
	return mark(err, func(failure *pb.Failure) { failure.RetryAfterMs = max(min(delay, longestDelay).Milliseconds(), 1) })
}

// Snooze returns an error that makes the execution run again after the delay, without using an attempt.
func Snooze(delay time.Duration) error { return snooze(fmt.Errorf("put off for %s", delay), delay) }

// WithClass names the class of a handler's error, such as "billing.CardDeclined". Retry policies and searches match
// the class. The default is the type of the innermost error.
func WithClass(err error, class string) error {
	return mark(err, func(failure *pb.Failure) { failure.ErrorClass = class })
}

func snooze(err error, delay time.Duration) error {
	return mark(RetryAfter(err, delay), func(failure *pb.Failure) { failure.Snooze = true })
}

// marked is an error that changes its own report.
type marked struct {
	error
	apply func(*pb.Failure)
}

func (m *marked) Unwrap() error { return m.error }

func mark(err error, apply func(*pb.Failure)) error {
	if err == nil {
		return nil
	}
	return &marked{err, apply}
}

func failureOf(err error) *pb.Failure {
	// Unlike the method Error, Sprint copes with a nil pointer that was returned as an error.
	failure := &pb.Failure{Error: cut(fmt.Sprint(err), maxErrorBytes)}
	describe(err, failure)
	failure.ErrorClass = cut(failure.ErrorClass, maxClassBytes)
	failure.Snooze = failure.Snooze && !failure.Permanent
	if failure.Permanent {
		failure.RetryAfterMs = 0
	}
	return failure
}

// describe applies the marks of an error's tree from the inside out, so that outer marks win.
func describe(err error, failure *pb.Failure) {
	if value := reflect.ValueOf(err); value.Kind() == reflect.Pointer && value.IsNil() {
		// Unwrap would panic.
		failure.ErrorClass = cmp.Or(failure.ErrorClass, classOf(err))
	} else if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, inner := range joined.Unwrap() {
			describe(inner, failure)
		}
	} else if inner := errors.Unwrap(err); inner != nil {
		describe(inner, failure)
	} else {
		failure.ErrorClass = cmp.Or(failure.ErrorClass, classOf(err))
	}
	if marked, ok := err.(*marked); ok {
		marked.apply(failure)
	}
}

func classOf(err error) string { return strings.TrimPrefix(fmt.Sprintf("%T", err), "*") }

// cut shortens a text, and removes the bytes that protobuf would refuse.
func cut(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}
