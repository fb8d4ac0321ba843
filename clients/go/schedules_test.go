package raftsched

import (
	"context"
	"crypto/rand"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	pb "raftsched/raftschedv1"
)

func TestAScheduleHasNeitherTheKeyNorTheTimingOfItsTask(t *testing.T) {
	ctx, client := t.Context(), testClient(t)
	task := NewTask[string, any](rand.Text(), Priority(5), After(time.Second), JobKey("k"), MaxDelay(time.Minute))
	schedule := task.Recurring("a", "", Every(time.Hour))
	first, second := must(client.Schedule(ctx, schedule)), must(client.Schedule(ctx, schedule))
	equal(t, []bool{first.Existed, second.Existed}, []bool{false, true})
	equal(t, second.NextRunTime.AsTime(), first.NextRunTime.AsTime())
	equal(t, must(client.Get(ctx, first.JobId)).Priority, 5)
	_, err := client.Schedule(ctx, task.Recurring("a", ""))
	equal(t, err.(*Error).Field, "job.cron")
}

// pagingNode records its requests. A removal has two pages, and the third request is refused.
type pagingNode struct {
	pb.UnimplementedJobServiceServer
	requests chan *pb.ChangeSchedulesRequest
}

func (n *pagingNode) ChangeSchedules(_ context.Context, r *pb.ChangeSchedulesRequest) (*pb.ChangeSchedulesResponse, error) {
	if n.requests <- r; len(n.requests) == 3 {
		violations := []*errdetails.BadRequest_FieldViolation{{Field: "changes[1].save.queue"}}
		return nil, must(status.New(codes.InvalidArgument, "").WithDetails(&errdetails.BadRequest{FieldViolations: violations})).Err()
	}
	result := &pb.ScheduleResult{Removed: 2}
	if r.Changes[0].PageToken == "" {
		result.NextPageToken = "next"
	}
	return &pb.ChangeSchedulesResponse{Results: slices.Repeat([]*pb.ScheduleResult{result}, len(r.Changes))}, nil
}

func newPagingNode(t *testing.T) (*Client, chan *pb.ChangeSchedulesRequest) {
	listener, server := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer()
	n := &pagingNode{requests: make(chan *pb.ChangeSchedulesRequest, 9)}
	client := must(NewClient(Config{Nodes: []string{listener.Addr().String()}}))
	pb.RegisterJobServiceServer(server, n)
	go server.Serve(listener)
	t.Cleanup(func() { client.Close(); server.Stop() })
	return client, n.requests
}

func TestBatchesOfSchedulesAreBoundedAndErrorsCountFromTheFirst(t *testing.T) {
	client, requests := newPagingNode(t)
	small := sample.Recurring("a", "", Every(time.Hour), RequestID("id"))
	large := sample.Recurring("a", strings.Repeat("x", 2<<20), Every(time.Hour))
	_, err := client.ScheduleMany(t.Context(), append(slices.Repeat([]Schedule{small}, 5_000), large, large, small)...)
	equal(t, []string{err.(*Error).Field, err.(*Error).RequestID}, []string{"changes[5002].queue", "id"})
	for _, id := range []string{"id/0", "id/5000", "id/5001"} {
		equal(t, (<-requests).GetRequestId(), id)
	}
}

func TestThePagesOfARemovalShareOneRequestID(t *testing.T) {
	client, requests := newPagingNode(t)
	equal(t, must(sample.UnscheduleAll(t.Context(), client, "user-7/")), 4)
	equal(t, (<-requests).GetRequestId(), (<-requests).GetRequestId())
}

func TestAChangeNamesTheRunOfItsContext(t *testing.T) {
	client, requests := newPagingNode(t)
	date, series := sample.Recurring("a", "", At(time.Now())), sample.Recurring("a", "", Every(time.Hour))
	for handler, want := range map[string][]uint64{sample.name: {7, 7}, "other": {7, 0}} {
		ctx := context.WithValue(t.Context(), runningKey{}, &Execution{ID: 7, Handler: handler})
		must(client.ScheduleMany(ctx, date, series))
		changes := (<-requests).Changes
		equal(t, []uint64{changes[0].GetSavedByExecutionId(), changes[1].GetSavedByExecutionId()}, want)
	}
}
