package raftsched

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	pb "raftsched/raftschedv1"
)

// The causes with which a worker cancels a handler's context; see [context.Cause]. After ErrCancelled, the worker still
// reports what the handler returns. After the other causes, it ignores the return values, except that a [Snooze] after
// ErrShutdown keeps its delay.
var (
	ErrCancelled  = errors.New("a caller has cancelled the execution")
	ErrRunTimeout = WithClass(errors.New("the run timeout has expired"), "raftsched.RunTimeout")
	ErrLeaseLost  = errors.New("the lease is lost, so another worker may run the execution")
	ErrReplaced   = errors.New("the job's next occurrence replaces the execution")
	ErrShutdown   = errors.New("the worker is shutting down")
)

const (
	maxErrorBytes = 4 << 10
	maxClassBytes = 200
	maxBases      = 15
	longestDelay  = 30 * 24 * time.Hour
	shutdownClass = "raftsched.Shutdown"
	pausedClass   = "raftsched.Paused"
)

// errReleased hands a lease back to the cluster at a shutdown. It counts neither as a failure nor as a lost lease.
var errReleased = WithClass(snooze(ErrShutdown, 0), shutdownClass)

// anonymousClasses are the types behind errors.New, errors.Join and fmt.Errorf, which say nothing about an error.
var anonymousClasses = []string{"errors.errorString", "errors.joinError", "fmt.wrapError", "fmt.wrapErrors"}

// Permanent wraps a handler's error so that it is not retried: the execution becomes a dead letter immediately.
func Permanent(err error) error {
	return annotate(err, func(failure *pb.Failure) { failure.Permanent = true })
}

// RetryAfter wraps a handler's error with the delay before the next attempt, of up to 30 days. The retry policy's
// limits on attempts and elapsed time still apply.
//
// Like [Permanent] and [WithClass], it returns nil for a nil error, so RetryAfter(send(), delay) succeeds if send does.
// To run again although nothing has failed, return [Snooze].
func RetryAfter(err error, delay time.Duration) error {
	return annotate(err, func(failure *pb.Failure) {
		failure.RetryAfterMs = max(roundedUp(min(delay, longestDelay)).Milliseconds(), 1)
	})
}

// Snooze returns an error that makes the execution run again after the delay, without using an attempt.
func Snooze(delay time.Duration) error { return snooze(fmt.Errorf("snoozed for %s", delay), delay) }

// WithClass names the class of a handler's error, such as "billing.CardDeclined". Retry policies and searches match
// the class. It replaces the classes of the errors that it wraps.
//
// Without it, the class is the outermost type that does not come from the packages errors and fmt, and a retry policy
// also matches the types that it wraps.
func WithClass(err error, class string) error {
	return annotate(err, func(failure *pb.Failure) { failure.ErrorClass, failure.ErrorBases = class, nil })
}

func snooze(err error, delay time.Duration) error {
	return annotate(RetryAfter(err, delay), func(failure *pb.Failure) { failure.Snooze = true })
}

// annotated wraps an error with a function that sets fields of the Failure that reports it.
type annotated struct {
	error
	apply func(*pb.Failure)
}

func (m *annotated) Unwrap() error { return m.error }

func annotate(err error, apply func(*pb.Failure)) error {
	if err == nil {
		return nil
	}
	return &annotated{err, apply}
}

func failureOf(err error, tokens *tokenSource) *pb.Failure {
	// Unlike err.Error(), Sprint does not panic if the error is a nil pointer.
	failure := &pb.Failure{Error: truncate(tokens.mask(fmt.Sprint(err)), maxErrorBytes)}
	describe(err, failure)
	classes := failure.ErrorBases
	if len(classes) > maxBases {
		// Keep the outermost classes and the innermost one.
		classes = slices.Delete(classes, maxBases-1, len(classes)-1)
	}
	if failure.ErrorClass == "" && len(classes) > 0 {
		failure.ErrorClass, classes = classes[0], classes[1:]
	}
	failure.ErrorClass, failure.ErrorBases = truncate(failure.ErrorClass, maxClassBytes), classes
	failure.Snooze = failure.Snooze && !failure.Permanent
	if failure.Permanent {
		failure.RetryAfterMs = 0
	}
	return failure
}

// describe applies the annotations in an error's tree from the inside out, so that outer annotations take precedence.
// It collects the types in ErrorBases, outermost first, and joined errors in their order. The innermost type counts even
// if it is anonymous, because retry policies may name it.
func describe(err error, failure *pb.Failure) {
	if step, ok := err.(*StepError); ok && step != nil {
		step.describe(failure)
		return
	}
	earlier := len(failure.ErrorBases)
	for _, inner := range wrappedBy(err) {
		describe(inner, failure)
	}
	if annotated, ok := err.(*annotated); ok {
		annotated.apply(failure)
		return
	}
	class := truncate(classOf(err), maxClassBytes)
	innermost := failure.ErrorClass == "" && len(failure.ErrorBases) == 0
	if innermost || !slices.Contains(anonymousClasses, class) && !slices.Contains(failure.ErrorBases, class) {
		failure.ErrorBases = slices.Insert(failure.ErrorBases, min(earlier, len(failure.ErrorBases)), class)
	}
}

func wrappedBy(err error) []error {
	if value := reflect.ValueOf(err); value.Kind() == reflect.Pointer && value.IsNil() {
		return nil // Calling Unwrap on a nil pointer would panic.
	}
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		return joined.Unwrap()
	}
	if inner := errors.Unwrap(err); inner != nil {
		return []error{inner}
	}
	return nil
}

func classOf(err error) string { return strings.TrimPrefix(fmt.Sprintf("%T", err), "*") }

// truncate shortens a text to a number of bytes, and removes invalid UTF-8, which protobuf would reject.
func truncate(text string, bytes int) string {
	return strings.ToValidUTF8(text[:min(len(text), bytes)], "")
}
