package raftsched

import (
	"context"
	"fmt"
	"iter"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	pb "raftsched/raftschedv1"
)

// An Option configures a new job. For a setting that has no predefined Option, write your own:
//
//	func(r *raftschedv1.CreateJobRequest) { r.Job.Tenant = "acme" }
type Option func(*pb.CreateJobRequest)

// At runs the job once, at this time.
func At(when time.Time) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Schedule = &pb.Job_RunAt{RunAt: timestamppb.New(when)} }
}

// After runs the job once, after this delay by the cluster's clock.
func After(delay time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.Schedule = &pb.Job_Delay{Delay: durationpb.New(delay)} }
}

// Cron runs the job at the ticks of a cron expression, in an IANA time zone. The zone "" is UTC.
func Cron(expression, timeZone string) Option {
	return func(r *pb.CreateJobRequest) {
		r.Job.Schedule = &pb.Job_Cron{Cron: &pb.Cron{Expression: expression, TimeZone: timeZone}}
	}
}

// Every runs the job at this interval.
func Every(interval time.Duration) Option {
	return func(r *pb.CreateJobRequest) {
		r.Job.Schedule = &pb.Job_Interval{Interval: &pb.Interval{Every: durationpb.New(interval)}}
	}
}

// Name gives the job a name that is unique in its namespace.
func Name(name string) Option { return func(r *pb.CreateJobRequest) { r.Job.Name = &name } }

// Namespace puts the job into a namespace other than "default".
func Namespace(name string) Option { return func(r *pb.CreateJobRequest) { r.Job.Namespace = name } }

// Queue puts the job into a queue other than "default".
func Queue(name string) Option { return func(r *pb.CreateJobRequest) { r.Job.Queue = name } }

// Retry sets the maximum number of attempts, and the delay before the first retry. The delay doubles with each retry.
func Retry(attempts uint32, backoff time.Duration) Option {
	return func(r *pb.CreateJobRequest) {
		r.Job.Retry = &pb.RetryPolicy{MaxAttempts: attempts, InitialBackoff: durationpb.New(backoff)}
	}
}

// RunTimeout fails any attempt that takes longer than the timeout.
func RunTimeout(timeout time.Duration) Option {
	return func(r *pb.CreateJobRequest) { r.Job.RunTimeout = durationpb.New(timeout) }
}

// RequestID makes the create idempotent: all calls with this id register one job, even from several processes.
func RequestID(id string) Option { return func(r *pb.CreateJobRequest) { r.RequestId = &id } }

// Create registers a job, which runs immediately unless an option gives it a schedule. A []byte or string payload is
// sent unchanged, and any other payload is encoded as JSON.
func (c *Client) Create(ctx context.Context, handler string, payload any, options ...Option) (*pb.Job, error) {
	request, err := createRequest(handler, payload, append([]Option{After(0)}, options...))
	if err != nil {
		return nil, err
	}
	response, err := pb.NewJobServiceClient(c).CreateJob(ctx, request)
	return response.GetJob(), err
}

// A Step is one job of a workflow.
type Step struct {
	Name    string
	Handler string
	Payload any
	// DependsOn names the steps that must succeed first. If it is empty, the step runs immediately, or on the schedule
	// in Options.
	DependsOn []string
	Options   []Option
}

// CreateWorkflow registers the steps atomically. The response lists their job ids in the same order. A [RequestID] in
// the options of any step applies to the whole workflow.
func (c *Client) CreateWorkflow(ctx context.Context, steps ...Step) (*pb.CreateWorkflowResponse, error) {
	request := &pb.CreateWorkflowRequest{}
	for _, step := range steps {
		options := step.Options
		if len(step.DependsOn) == 0 {
			options = append([]Option{After(0)}, options...)
		}
		create, err := createRequest(step.Handler, step.Payload, options)
		if err != nil {
			return nil, err
		}
		if create.RequestId != nil {
			request.RequestId = create.RequestId
		}
		request.Nodes = append(request.Nodes, &pb.WorkflowNode{Name: step.Name, Job: create.Job, DependsOn: step.DependsOn})
	}
	return pb.NewWorkflowServiceClient(c).CreateWorkflow(ctx, request)
}

// Get returns a job.
func (c *Client) Get(ctx context.Context, jobID uint64) (*pb.Job, error) {
	response, err := pb.NewJobServiceClient(c).GetJob(ctx, &pb.GetJobRequest{Key: &pb.GetJobRequest_Id{Id: jobID}})
	return response.GetJob(), err
}

// Cancel cancels a job. It fails with [ErrJobRunning] while the job's handler is running.
func (c *Client) Cancel(ctx context.Context, jobID uint64) (*pb.Job, error) {
	response, err := pb.NewJobServiceClient(c).CancelJob(ctx, &pb.CancelJobRequest{Id: jobID})
	return response.GetJob(), err
}

// Jobs yields the jobs that match the filter, and fetches further pages as needed. An error ends the sequence.
func (c *Client) Jobs(ctx context.Context, filter *pb.JobFilter) iter.Seq2[*pb.Job, error] {
	return func(yield func(*pb.Job, error) bool) {
		request := &pb.ListJobsRequest{Filter: filter}
		for {
			page, err := pb.NewJobServiceClient(c).ListJobs(ctx, request)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, job := range page.Jobs {
				if !yield(job, nil) {
					return
				}
			}
			if request.PageToken = page.NextPageToken; request.PageToken == "" {
				return
			}
		}
	}
}

// WaitResult waits until a job has succeeded, including any retries, and returns its handler's result. For a recurring
// job, it returns the result of the newest execution. The error is [ErrJobFailed] if the job cannot succeed any more.
func WaitResult[T any](ctx context.Context, client *Client, jobID uint64) (result T, err error) {
	began := time.Now()
	pause := func() { sleep(ctx, min(max(time.Since(began)/5, 10*time.Millisecond), time.Second)) }
	// Without linearizable reads, a partitioned node would return stale state forever.
	read := &pb.ReadOptions{Linearizable: true}
	var executionID uint64
	for executionID == 0 {
		request := &pb.GetJobRequest{Key: &pb.GetJobRequest_Id{Id: jobID}, Read: read}
		response, err := pb.NewJobServiceClient(client).GetJob(ctx, request)
		if err != nil {
			return result, err
		}
		if executionID = response.Job.LastExecutionId; executionID == 0 {
			switch response.Job.State {
			case pb.JobState_JOB_STATE_CANCELLED, pb.JobState_JOB_STATE_COMPLETED, pb.JobState_JOB_STATE_UPSTREAM_FAILED:
				if !response.Job.AwaitsReplay {
					return result, jobFailed("job %d is %s and has not run", jobID, response.Job.State)
				}
			}
			pause()
		}
	}
	for {
		response, err := pb.NewExecutionServiceClient(client).GetExecution(ctx, &pb.GetExecutionRequest{Id: executionID, Read: read})
		if err != nil {
			return result, err
		}
		switch execution := response.Execution; {
		case execution.State == pb.ExecutionState_EXECUTION_STATE_SUCCEEDED:
			return resultOf[T](ctx, client, executionID)
		case execution.ReplayedAs != 0:
			executionID = execution.ReplayedAs
		case execution.State == pb.ExecutionState_EXECUTION_STATE_DEAD_LETTER:
			return result, jobFailed("job %d is a dead letter: %s", jobID, execution.Error)
		case execution.State == pb.ExecutionState_EXECUTION_STATE_CANCELLED:
			return result, jobFailed("execution %d of job %d was cancelled", executionID, jobID)
		default:
			pause()
		}
	}
}

func resultOf[T any](ctx context.Context, client *Client, executionID uint64) (result T, err error) {
	request := &pb.GetResultRequest{ExecutionId: executionID, Read: &pb.ReadOptions{Linearizable: true}}
	response, err := pb.NewExecutionServiceClient(client).GetResult(ctx, request)
	if err != nil {
		return result, err
	}
	return decode[T](response.Result)
}

func createRequest(handler string, payload any, options []Option) (*pb.CreateJobRequest, error) {
	encoded, contentType, err := encode(payload)
	if err != nil {
		return nil, invalid("payload", "neither []byte, string nor JSON: %v", err)
	}
	request := &pb.CreateJobRequest{Job: &pb.Job{Handler: handler, Payload: encoded, ContentType: contentType}}
	for _, option := range options {
		option(request)
	}
	return request, nil
}

func jobFailed(format string, values ...any) *Error {
	return &Error{Code: codes.FailedPrecondition, Reason: ErrJobFailed, Message: fmt.Sprintf(format, values...)}
}
