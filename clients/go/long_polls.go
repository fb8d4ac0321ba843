package raftsched

import (
	"context"
	"slices"
	"sync"
	"time"

	pb "raftsched/raftschedv1"
)

const (
	// A long call waits as long as its newest waiter has waited already, within these bounds. A node that hangs thus
	// delays a result only in proportion, and long waits cause few calls.
	minLongPoll, maxLongPoll = 2 * time.Second, 20 * time.Second
	shortPoll                = 50 * time.Millisecond
	// Each result makes the other ids of its call travel again, so calls have few ids, unless that takes many calls.
	usualPollIDs, maxPollIDs = 64, 1000
	fullPolls, sparePolls    = 16, 4
)

// awaited names either a job or an execution.
type awaited struct{ job, execution uint64 }

type resultWaiter struct {
	awaited
	began   time.Time
	outcome chan *pb.AwaitedResult
	hasLeft bool
}

// longPolls lets all goroutines that wait for results share a few WaitForResults calls.
//
// A call cannot take further ids once it has begun, and the number of long calls is limited, because proxies limit the
// streams of a connection. Waiters that find no room share one short call after another, until a long call ends and its
// successor takes them in.
type longPolls struct {
	mu sync.Mutex
	// idle has the waiters that are in no call.
	idle               []*resultWaiter
	waiters, longCalls int
	hasShortCall       bool
	// After an error, waiters poll until this time.
	usableFrom time.Time
}

// wait returns the node's next report on a job or an execution. After nil, the caller has to poll: that fails over to
// another node, or gives the error that concerns this caller.
func (p *longPolls) wait(ctx context.Context, client *Client, key awaited, began time.Time) (outcome *pb.AwaitedResult) {
	p.mu.Lock()
	if time.Now().Before(p.usableFrom) {
		p.mu.Unlock()
		sleep(ctx, min(max(time.Since(began)/5, 10*time.Millisecond), time.Second))
		return nil
	}
	waiter := &resultWaiter{awaited: key, began: time.Now(), outcome: make(chan *pb.AwaitedResult, 1)}
	p.waiters++
	p.idle = append(p.idle, waiter)
	p.startCalls(client)
	p.mu.Unlock()
	select {
	case outcome = <-waiter.outcome:
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiters--
	waiter.hasLeft = true
	return outcome
}

// startCalls needs the lock.
func (p *longPolls) startCalls(client *Client) {
	// No call begins during a short one, whose waiters would otherwise never get into a long call.
	for len(p.idle) > 0 && !p.hasShortCall {
		size := min(max(p.waiters/fullPolls, usualPollIDs), maxPollIDs)
		isShort := p.longCalls >= sparePolls+p.waiters/size
		if isShort {
			p.hasShortCall, size = true, maxPollIDs
		} else {
			p.longCalls++
		}
		size = min(size, len(p.idle))
		go p.call(client, slices.Clone(p.idle[:size]), isShort)
		p.idle = slices.Delete(p.idle, 0, size)
	}
}

func (p *longPolls) call(client *Client, waiters []*resultWaiter, isShort bool) {
	request, timeout := &pb.WaitForResultsRequest{}, maxLongPoll
	if isShort {
		timeout = shortPoll
	}
	for _, waiter := range waiters {
		timeout = min(timeout, max(time.Since(waiter.began), minLongPoll))
		if waiter.job != 0 {
			request.JobIds = append(request.JobIds, waiter.job)
		} else {
			request.ExecutionIds = append(request.ExecutionIds, waiter.execution)
		}
	}
	request.Timeout = durationOf(timeout)
	ctx, cancel := context.WithTimeout(context.Background(), timeout+firstAttemptTimeout)
	defer cancel()
	response, err := pb.NewExecutionServiceClient(client).WaitForResults(ctx, request)
	found := map[awaited]*pb.AwaitedResult{}
	for _, outcome := range response.GetOutcomes() {
		if outcome.JobId != 0 {
			found[awaited{job: outcome.JobId}] = outcome
		} else {
			found[awaited{execution: outcome.ExecutionId}] = outcome
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.usableFrom = time.Now().Add(time.Second)
	}
	for _, waiter := range waiters {
		if outcome := found[waiter.awaited]; outcome != nil || err != nil {
			waiter.outcome <- outcome
		} else if !waiter.hasLeft {
			p.idle = append(p.idle, waiter)
		}
	}
	if isShort {
		p.hasShortCall = false
	} else {
		p.longCalls--
	}
	p.startCalls(client)
}

// timeAtNode returns how long a node may deliberately delay its response to a request.
func timeAtNode(request any) time.Duration {
	wait, _ := request.(*pb.WaitForResultsRequest)
	return max(wait.GetTimeout().AsDuration(), 0)
}
