package raftsched

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"google.golang.org/protobuf/proto"

	pb "raftsched/raftschedv1"
)

// The limits of one batch of [Client.ScheduleMany].
const maxBatchChanges, maxBatchBytes = 5_000, 3 << 20

var changeField = regexp.MustCompile(`^changes\[(\d+)\](\.save)?`)

// runningKey is the key of the [Execution] in a handler's context.
type runningKey struct{}

// A runningContext has its execution under runningKey. Unlike context.WithValue, it costs a job no allocation.
type runningContext struct {
	context.Context
	execution *Execution
}

func (c *runningContext) Value(key any) any {
	if key == (runningKey{}) {
		return c.execution
	}
	return c.Context.Value(key)
}

// hasWorker means that a call without a handler's context may still come from a handler.
var hasWorker atomic.Bool

// A Schedule describes a named schedule: a job with the name "HANDLER@NAME", which an application saves and removes by
// NAME. [Task.Recurring] makes one.
type Schedule struct {
	name   string
	spec   JobSpec
	paused *bool
}

// Recurring describes one of the task's named schedules, for [Client.Schedule]. The options must include [Cron],
// [Every], [EveryDays] or [At]. The task's own options apply too, except its timing, name and job key.
func (t Task[In, Out]) Recurring(name string, payload In, options ...Option) Schedule {
	return Schedule{name: name, spec: JobSpec{t.name, payload, t.scheduleOptions(options)}}
}

// Paused returns a copy that is saved as paused, or as active. Without it, a stored schedule keeps its pause.
func (s Schedule) Paused(paused bool) Schedule {
	s.paused = &paused
	return s
}

// Schedule creates a named schedule, or makes the stored one equal to it. The result says whether it existed, and has
// its next run, which is nil if there is none. A repeat without a difference changes nothing. In a handler, pass
// the handler's context: a run's save is ignored if somebody else has removed its schedule.
func (c *Client) Schedule(ctx context.Context, schedule Schedule) (*pb.ScheduleResult, error) {
	request, err := schedule.request()
	if err != nil {
		return nil, err
	}
	return c.changeSchedule(ctx, request)
}

// ScheduleMany saves any number of schedules, in order and in batches. It is not atomic, but safe to repeat. An error's
// field has the schedule's position, as in "changes[7000].cron.time_zone". The [RequestID] of the first schedule applies
// to the whole call.
func (c *Client) ScheduleMany(ctx context.Context, schedules ...Schedule) ([]*pb.ScheduleResult, error) {
	var batches []*pb.ChangeSchedulesRequest
	var batch *pb.ChangeSchedulesRequest
	var id *string
	var batchBytes int
	var failure *Error
	for i, schedule := range schedules {
		one, err := schedule.request()
		if errors.As(err, &failure) {
			return nil, renamed(failure, fmt.Sprintf("changes[%d].%s", i, failure.Field))
		}
		if i == 0 {
			id = one.RequestId
		} else if one.RequestId != nil && (id == nil || *id != *one.RequestId) {
			return nil, invalid("RequestID", "changes[%d] has its own id, but the first one's applies to the whole call", i)
		}
		size := proto.Size(one.Changes[0])
		if i == 0 || len(batch.Changes) == maxBatchChanges || batchBytes+size > maxBatchBytes || one.Namespace != batch.Namespace {
			batch, batchBytes = &pb.ChangeSchedulesRequest{Namespace: one.Namespace}, 0
			if batches = append(batches, batch); id != nil {
				batch.RequestId = proto.String(fmt.Sprintf("%s/%d", *id, i))
			}
		}
		batch.Changes, batchBytes = append(batch.Changes, one.Changes[0]), batchBytes+size
	}
	var results []*pb.ScheduleResult
	for _, batch := range batches {
		response, err := c.changeSchedules(ctx, batch)
		if err != nil {
			if id != nil && errors.As(err, &failure) {
				failure.RequestID = *id
			}
			return nil, scheduleError(err, func(at int) string { return fmt.Sprintf("changes[%d]", len(results)+at) })
		}
		results = append(results, response.Results...)
	}
	return results, nil
}

// Unschedule removes a named schedule and its dead letters, and reports whether it existed. A running attempt finishes.
// Of the options, only [Namespace] and [RequestID] have an effect, here and in the task's other calls on schedules.
func (t Task[In, Out]) Unschedule(ctx context.Context, client *Client, name string, options ...Option) (existed bool, err error) {
	result, err := t.change(ctx, client, &pb.ScheduleChange{Name: name, Action: &pb.ScheduleChange_Remove{Remove: true}}, options)
	return result.GetExisted(), err
}

// UnscheduleAll removes the schedules whose names begin with the prefix, which must end in "/", and returns their number.
func (t Task[In, Out]) UnscheduleAll(ctx context.Context, client *Client, prefix string, options ...Option) (removed int, err error) {
	if !strings.HasSuffix(prefix, "/") {
		return 0, invalid("prefix", `must end in "/", so that "7/" does not match "70/"`)
	}
	// All pages share one id. It is never released, because Invoke does not tell whether an attempt was in doubt.
	id := client.ids.next()
	defer client.ids.end([]string{id}, false)
	options = slices.Concat([]Option{RequestID(id)}, options)
	for change := (&pb.ScheduleChange{Name: prefix, Action: &pb.ScheduleChange_RemoveAll{RemoveAll: true}}); ; {
		result, err := t.change(ctx, client, change, options)
		removed += int(result.GetRemoved())
		if change.PageToken = result.GetNextPageToken(); change.PageToken == "" {
			return removed, err
		}
	}
}

// PauseSchedule pauses a named schedule, and reports whether it exists.
func (t Task[In, Out]) PauseSchedule(ctx context.Context, client *Client, name string, options ...Option) (exists bool, err error) {
	result, err := t.change(ctx, client, &pb.ScheduleChange{Name: name, Paused: proto.Bool(true)}, options)
	return result.GetExisted(), err
}

// ResumeSchedule resumes a named schedule, and reports whether it exists. Missed ticks run only if [CatchUp] says so.
func (t Task[In, Out]) ResumeSchedule(ctx context.Context, client *Client, name string, options ...Option) (exists bool, err error) {
	result, err := t.change(ctx, client, &pb.ScheduleChange{Name: name, Paused: proto.Bool(false)}, options)
	return result.GetExisted(), err
}

// Schedules yields the jobs of the task's schedules whose names begin with the prefix, in the order of their names. Each
// job has the name "HANDLER@NAME". The read is linearizable. An error ends the sequence.
func (t Task[In, Out]) Schedules(ctx context.Context, client *Client, prefix string, options ...Option) iter.Seq2[*pb.Job, error] {
	return paged(func(token string) ([]*pb.Job, string, error) {
		create, err := createRequest(t.name, nil, t.scheduleOptions(options))
		if err != nil {
			return nil, "", err
		}
		page, err := pb.NewJobServiceClient(client).ListSchedules(ctx, &pb.ListSchedulesRequest{
			Namespace: create.Job.Namespace, Handler: t.name, Prefix: prefix,
			PageSize: 1_000, PageToken: token, Read: &pb.ReadOptions{Linearizable: true},
		})
		return page.GetJobs(), page.GetNextPageToken(), err
	})
}

func (t Task[In, Out]) scheduleOptions(own []Option) []Option {
	return slices.Concat(t.options, []Option{func(r *pb.CreateJobRequest) {
		r.Job.Schedule, r.Job.Name, r.Job.Key, r.Job.IfWaiting, r.Job.IfRunning, r.Job.MaxDelay = nil, nil, "", 0, 0, nil
	}}, own)
}

func (s Schedule) request() (*pb.ChangeSchedulesRequest, error) {
	create, err := createRequest(s.spec.Handler, s.spec.Payload, s.spec.Options)
	if err != nil {
		return nil, err
	}
	return changeRequest(create, &pb.ScheduleChange{Name: s.name, Paused: s.paused, Action: &pb.ScheduleChange_Save{Save: create.Job}}), nil
}

func (t Task[In, Out]) change(ctx context.Context, client *Client, change *pb.ScheduleChange, options []Option) (*pb.ScheduleResult, error) {
	create, err := createRequest(t.name, nil, t.scheduleOptions(options))
	if err != nil {
		return nil, err
	}
	return client.changeSchedule(ctx, changeRequest(create, change))
}

// changeRequest gives a change the handler, the namespace and the request id that options have put into a create.
func changeRequest(create *pb.CreateJobRequest, change *pb.ScheduleChange) *pb.ChangeSchedulesRequest {
	change.Handler = create.Job.Handler
	return &pb.ChangeSchedulesRequest{Namespace: create.Job.Namespace, RequestId: create.RequestId, Changes: []*pb.ScheduleChange{change}}
}

func (c *Client) changeSchedule(ctx context.Context, request *pb.ChangeSchedulesRequest) (*pb.ScheduleResult, error) {
	response, err := c.changeSchedules(ctx, request)
	if err != nil {
		return nil, scheduleError(err, func(int) string { return "job" })
	}
	return response.Results[0], nil
}

// changeSchedules tells the cluster which execution makes the changes, and sends them.
func (c *Client) changeSchedules(ctx context.Context, request *pb.ChangeSchedulesRequest) (*pb.ChangeSchedulesResponse, error) {
	running, _ := ctx.Value(runningKey{}).(*Execution)
	for _, change := range request.Changes {
		isDate := change.GetSave().GetRunAt() != nil
		if running != nil && (isDate || running.Handler == change.Handler) {
			change.SavedByExecutionId = &running.ID
		} else if isDate && !hasWorker.Load() {
			change.SavedByExecutionId = proto.Uint64(0)
		}
	}
	return pb.NewJobServiceClient(c).ChangeSchedules(ctx, request)
}

// scheduleError replaces "changes[at]" by place(at) in the error's field.
func scheduleError(err error, place func(at int) string) error {
	var failure *Error
	if !errors.As(err, &failure) {
		return err
	}
	if found := changeField.FindStringSubmatch(failure.Field); found != nil {
		at, _ := strconv.Atoi(found[1])
		return renamed(failure, place(at)+failure.Field[len(found[0]):])
	}
	return failure
}

func renamed(failure *Error, field string) *Error {
	failure.Field, failure.Message = field, strings.Replace(failure.Message, failure.Field, field, 1)
	return failure
}
