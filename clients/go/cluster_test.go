package raftsched

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"os"
	"testing"
	"time"

	"google.golang.org/grpc/connectivity"

	pb "raftsched/raftschedv1"
)

func testClient(t *testing.T) *Client {
	address := os.Getenv("TEST_NODE")
	if address == "" {
		t.Skip("set TEST_NODE to the address of a disposable node")
	}
	client := must(NewClient(Config{Nodes: []string{address}}))
	t.Cleanup(func() { client.Close() })
	return client
}

func TestCreateManyKeepsOptionsAndIsIdempotent(t *testing.T) {
	ctx, client := t.Context(), testClient(t)
	jobs := []JobSpec{sample.Spec("a", After(time.Hour), RequestID(rand.Text())), sample.Spec("b",
		Cron("0 0 1 1 *", ""), Priority(5), Tenant("acme"), ConcurrencyKey("k", 2), Label("a", "1"), Label("b", "2"),
		NonRetryable("x"), MaxBackoff(9*time.Second), Retry(4, time.Second), Jitter(time.Second), MaxRuns(3),
		StartDeadline(time.Minute), Overlap(pb.OverlapPolicy_OVERLAP_POLICY_QUEUE), CatchUp(pb.CatchUpPolicy_CATCH_UP_POLICY_ALL))}
	ids := must(client.CreateMany(ctx, jobs...))
	equal(t, must(client.CreateMany(ctx, jobs...)), ids)
	job := must(client.Get(ctx, ids[1]))
	equal(t, []uint32{job.Priority, job.ConcurrencyLimit, job.Retry.MaxAttempts, job.MaxRuns}, []uint32{5, 2, 4, 3})
	equal(t, []int64{job.Retry.MaxBackoff.Seconds, job.Jitter.Seconds, job.StartDeadline.Seconds}, []int64{9, 1, 60})
	equal(t, append(job.Retry.NonRetryableErrors, job.Tenant, job.ConcurrencyKey), []string{"x", "acme", "k"})
	equal(t, job.Labels, map[string]string{"a": "1", "b": "2"})
	equal(t, job.Overlap, pb.OverlapPolicy_OVERLAP_POLICY_QUEUE)
	equal(t, job.CatchUp, pb.CatchUpPolicy_CATCH_UP_POLICY_ALL)
	_, err := client.CreateMany(ctx, jobs[0], sample.Spec("c", RequestID("second")))
	equal(t, errors.Is(err, ErrInvalidField), true)
}

func TestOnErrorSeesFailuresButNoShutdown(t *testing.T) {
	ctx, client := t.Context(), testClient(t)
	failures, holding, ended := make(chan error, 9), make(chan struct{}), make(chan error)
	w := &Worker{Config: client.config, Queues: []string{"go-package"}, Concurrency: 1, Grace: time.Millisecond}
	w.OnError = func(_ context.Context, _ *Execution, err error) { failures <- err; panic("the worker survives this") }
	task := NewTask[string, any](rand.Text(), Queue("go-package"), Retry(1, time.Second))
	task.Handle(w, func(ctx context.Context, e *Execution, how string) (any, error) {
		if how == "fail" {
			must(task.Create(ctx, e.Client(), "hold"))
		} else {
			close(holding)
			<-ctx.Done()
		}
		return nil, io.EOF
	})
	running, stop := context.WithCancel(ctx)
	go func() { ended <- w.Run(running) }()
	must(task.Create(ctx, client, "fail"))
	equal(t, <-failures, io.EOF)
	<-holding
	stop()
	equal(t, <-ended, nil)
	equal(t, len(failures), 0)
}

func TestMiddlewareCannotSwallowAWait(t *testing.T) {
	ctx, client := t.Context(), testClient(t)
	w := &Worker{Config: client.config, Queues: []string{"go-children"}, Concurrency: 1}
	w.Middleware = append(w.Middleware, func(ctx context.Context, _ *Execution, next func(context.Context) error) error {
		next(ctx)
		return nil
	})
	square, squares := NewTask[int, int]("square", Queue("go-children")), NewTask[[]int, []int]("squares", Queue("go-children"))
	square.Handle(w, func(_ context.Context, _ *Execution, n int) (int, error) { return n * n, nil })
	squares.Handle(w, func(ctx context.Context, e *Execution, numbers []int) (results []int, _ error) {
		children := must(square.Spawn(ctx, e, "", numbers))
		defer children.Cancel(ctx)
		if err := e.Wait(ctx); err != nil {
			return nil, err
		}
		for result, err := range children.Results(ctx) {
			results = append(results, must(result, err))
		}
		equal(t, client.SignalExecution(ctx, e.ID, "last", 7), nil)
		return append(results, must(WaitSignal[int](ctx, e, "last"))), nil
	})
	ended := make(chan error)
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() { equal(t, <-ended, nil) })
	equal(t, must(squares.Wait(ctx, client, must(squares.Create(ctx, client, []int{2, 3})).Id)), []int{4, 9, 7})
}

func TestAReplacedChannelLastsUntilItsStreamsEnd(t *testing.T) {
	client := testClient(t)
	ctx, cancel := context.WithCancel(t.Context())
	feed := must(pb.NewEventServiceClient(client).WatchEvents(ctx, &pb.WatchEventsRequest{}))
	old := client.nodes[0].current
	equal(t, client.nodes[0].replace(old), nil)
	must(sample.Create(ctx, client, "", After(time.Hour)))
	must(feed.Recv())
	equal(t, old.GetState(), connectivity.Ready)
	cancel()
	old.WaitForStateChange(t.Context(), connectivity.Ready)
	equal(t, old.GetState(), connectivity.Shutdown)
}

func TestWaitersShareCallsAndGetTheirOwnResults(t *testing.T) {
	ctx, client := t.Context(), testClient(t)
	echo := NewTask[int, int]("echo", Queue("go-waits"))
	var jobs []JobSpec
	for n := range 100 {
		jobs = append(jobs, echo.Spec(n))
	}
	areOwn := make(chan bool)
	for n, id := range must(client.CreateMany(ctx, jobs...)) {
		go func() { areOwn <- must(echo.Wait(ctx, client, id)) == n }()
	}
	waiters, calls := 0, 0
	for waiters < len(jobs) {
		time.Sleep(time.Millisecond)
		client.waits.mu.Lock()
		waiters, calls = client.waits.waiters, client.waits.longCalls
		client.waits.mu.Unlock()
	}
	equal(t, calls <= sparePolls+1, true)
	w, ended := &Worker{Config: client.config, Queues: []string{"go-waits"}}, make(chan error)
	echo.Handle(w, func(_ context.Context, _ *Execution, n int) (int, error) { return n, nil })
	go func() { ended <- w.Run(ctx) }()
	t.Cleanup(func() { equal(t, <-ended, nil) })
	for range jobs {
		equal(t, <-areOwn, true)
	}
}
