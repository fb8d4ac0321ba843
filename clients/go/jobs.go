package raftsched

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	pb "raftsched/raftschedv1"
)

// Create registers a job, which runs immediately unless an option gives it a schedule. A []byte or string payload is
// sent unchanged, and any other payload is encoded as JSON.
func (c *Client) Create(ctx context.Context, handler string, payload any, options ...Option) (*pb.Job, error) {
	job, _, err := c.CreateOrMerge(ctx, JobSpec{handler, payload, options})
	return job, err
}

// CreateOrMerge is like [Client.Create], and also reports whether the create was merged: no job was made, because the
// returned job has the same [JobKey] and does the work.
func (c *Client) CreateOrMerge(ctx context.Context, spec JobSpec) (job *pb.Job, merged bool, err error) {
	request, err := createRequest(spec.Handler, spec.Payload, append([]Option{After(0)}, spec.Options...))
	if err != nil {
		return nil, false, err
	}
	response, err := pb.NewJobServiceClient(c).CreateJob(ctx, request, preferStream)
	return response.GetJob(), response.GetMerged(), err
}

// A JobSpec describes one job, as for [Client.CreateMany] or [Spawn]. [Task.Spec] makes one with a typed payload.
type JobSpec struct {
	Handler string
	Payload any
	Options []Option
}

// CreateMany registers up to 10,000 jobs in one call, all or none, and returns their ids in the same order. A
// [RequestID] in the options of any job applies to the whole call. A create that is merged by its [JobKey] gets the id
// of the job that does its work. One call takes up to 2,000 different job keys.
func (c *Client) CreateMany(ctx context.Context, jobs ...JobSpec) ([]uint64, error) {
	if len(jobs) == 0 {
		return nil, nil
	}
	request := &pb.BatchCreateJobsRequest{}
	for i, job := range jobs {
		create, err := createRequest(job.Handler, job.Payload, append([]Option{After(0)}, job.Options...))
		if err != nil {
			return nil, fmt.Errorf("jobs[%d]: %w", i, err)
		}
		if create.RequestId != nil {
			if request.RequestId != nil && *request.RequestId != *create.RequestId {
				return nil, invalid("RequestID", "jobs[%d] has a second id, but one id applies to the whole call", i)
			}
			request.RequestId = create.RequestId
		}
		request.Jobs = append(request.Jobs, create.Job)
	}
	if request.RequestId != nil {
		for i, job := range request.Jobs {
			keepRepeatable(job, jobs[i].Payload)
		}
	}
	response, err := pb.NewJobServiceClient(c).BatchCreateJobs(ctx, request)
	return response.GetJobIds(), err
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

// When returns the step with another rule than that all of DependsOn must succeed. ANY_FAILED makes an error step.
func (s Step) When(rule pb.DependencyRule) Step {
	// The rule travels as an option, because a new field would break the programs that write a Step without field names.
	s.Options = append(slices.Clip(s.Options), func(r *pb.CreateJobRequest) {
		r.Job.Schedule = &pb.Job_Dependencies{Dependencies: &pb.Dependencies{Rule: rule}}
	})
	return s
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
		node := &pb.WorkflowNode{Name: step.Name, Job: create.Job, DependsOn: step.DependsOn}
		if when := create.Job.GetDependencies(); when != nil && len(when.JobIds) == 0 {
			node.Rule, node.Job.Schedule = when.Rule, nil
		}
		request.Nodes = append(request.Nodes, node)
	}
	if request.RequestId != nil {
		for i, node := range request.Nodes {
			keepRepeatable(node.Job, steps[i].Payload)
		}
	}
	return pb.NewWorkflowServiceClient(c).CreateWorkflow(ctx, request)
}

// Get returns a job.
func (c *Client) Get(ctx context.Context, jobID uint64) (*pb.Job, error) {
	response, err := pb.NewJobServiceClient(c).GetJob(ctx, &pb.GetJobRequest{Key: &pb.GetJobRequest_Id{Id: jobID}})
	return response.GetJob(), err
}

// Cancel cancels a job and its descendants. A job without children fails with [ErrJobRunning] while its handler runs.
func (c *Client) Cancel(ctx context.Context, jobID uint64) (*pb.Job, error) {
	response, err := pb.NewJobServiceClient(c).CancelJob(ctx, &pb.CancelJobRequest{Id: jobID})
	return response.GetJob(), err
}

// CancelByKey cancels the waiting and the running job of a [JobKey], and returns their ids: none, one or two. Of the
// options, only [Namespace], [RequestID] and [Tenant] have an effect. A tenant spares the jobs of other tenants.
func (c *Client) CancelByKey(ctx context.Context, handler, key string, options ...Option) ([]uint64, error) {
	create, err := createRequest(handler, nil, append(slices.Clip(options), JobKey(key)))
	if err != nil {
		return nil, err
	}
	request := &pb.CancelJobsByKeyRequest{
		Namespace: create.Job.Namespace, Handler: handler, Key: key, Tenant: create.Job.Tenant, RequestId: create.RequestId,
	}
	response, err := pb.NewJobServiceClient(c).CancelJobsByKey(ctx, request)
	return response.GetJobIds(), err
}

// Signal stores a named value for a job that runs once; see [WaitSignal]. The job need not be waiting yet. The value
// is encoded like a payload. A name is set once: the same value again changes nothing, and another value is refused.
func (c *Client) Signal(ctx context.Context, jobID uint64, name string, value any) error {
	return c.signal(ctx, &pb.SignalJobRequest{Id: jobID, Signal: name}, value)
}

// SignalExecution is like [Client.Signal], for one execution of a recurring job.
func (c *Client) SignalExecution(ctx context.Context, executionID uint64, name string, value any) error {
	return c.signal(ctx, &pb.SignalJobRequest{ExecutionId: executionID, Signal: name}, value)
}

func (c *Client) signal(ctx context.Context, request *pb.SignalJobRequest, value any) error {
	stored, err := encode(value)
	if err != nil {
		return invalid("value", "neither []byte, string nor JSON: %v", err)
	}
	request.Value, request.Encoding = stored.bytes, stored.encoding
	_, err = pb.NewChildServiceClient(c).SignalJob(ctx, request)
	return err
}

// Jobs yields the jobs that match the filter, and fetches further pages as needed. An error ends the sequence.
func (c *Client) Jobs(ctx context.Context, filter *pb.JobFilter) iter.Seq2[*pb.Job, error] {
	return paged(func(token string) ([]*pb.Job, string, error) {
		page, err := pb.NewJobServiceClient(c).ListJobs(ctx, &pb.ListJobsRequest{Filter: filter, PageToken: token})
		return page.GetJobs(), page.GetNextPageToken(), err
	})
}

// paged yields the items of all pages. An error ends the sequence.
func paged[T any](fetch func(token string) (items []*T, next string, err error)) iter.Seq2[*T, error] {
	return func(yield func(*T, error) bool) {
		for token := ""; ; {
			items, next, err := fetch(token)
			if err != nil {
				yield(nil, err)
				return
			}
			for _, item := range items {
				if !yield(item, nil) {
					return
				}
			}
			if token = next; token == "" {
				return
			}
		}
	}
}

// WaitResult waits until a job has succeeded, including any retries, and returns its handler's result. For a recurring
// job, it returns the result of the newest execution. The error is [ErrJobFailed] if the job cannot succeed any more,
// and [ErrResultRemoved] if it has succeeded, but its result is no longer stored.
func WaitResult[T any](ctx context.Context, client *Client, jobID uint64) (result T, err error) {
	began := time.Now()
	var executionID uint64
	for {
		var succeeded bool
		if executionID == 0 {
			executionID, succeeded, err = pollJob(ctx, client, jobID)
		} else {
			executionID, succeeded, err = pollExecution(ctx, client, executionID)
		}
		if err != nil {
			return resultFromError[T](err)
		}
		if succeeded {
			return resultOf[T](ctx, client, executionID)
		}
		key := awaited{execution: executionID}
		if executionID == 0 {
			key.job = jobID
		}
		if outcome := client.waits.wait(ctx, client, key, began); outcome.GetSucceeded() {
			return decode[T](encoded{outcome.Result, outcome.Encoding})
		} else if outcome != nil {
			executionID = outcome.ExecutionId
		}
	}
}

// pollJob returns the job's newest execution, or 0. The read is linearizable, because a partitioned node would
// otherwise return stale state forever.
func pollJob(ctx context.Context, client *Client, id uint64) (executionID uint64, succeeded bool, err error) {
	request := &pb.GetJobRequest{Key: &pb.GetJobRequest_Id{Id: id}, Read: &pb.ReadOptions{Linearizable: true}}
	response, err := pb.NewJobServiceClient(client).GetJob(ctx, request)
	job := response.GetJob()
	switch job.GetState() {
	case pb.JobState_JOB_STATE_CANCELLED, pb.JobState_JOB_STATE_COMPLETED, pb.JobState_JOB_STATE_UPSTREAM_FAILED,
		pb.JobState_JOB_STATE_NOT_NEEDED:
		if job.LastExecutionId == 0 && !job.AwaitsReplay {
			err = jobFailed("job %d is %s and has not run", id, job.State)
		}
	}
	return job.GetLastExecutionId(), job.GetState() == pb.JobState_JOB_STATE_SUCCEEDED, err
}

// pollExecution returns the execution to wait for, which is another one after a replay.
func pollExecution(ctx context.Context, client *Client, id uint64) (executionID uint64, succeeded bool, err error) {
	request := &pb.GetExecutionRequest{Id: id, Read: &pb.ReadOptions{Linearizable: true}}
	response, err := pb.NewExecutionServiceClient(client).GetExecution(ctx, request)
	execution := response.GetExecution()
	switch {
	case execution.GetReplayedAs() != 0:
		return pollExecution(ctx, client, execution.ReplayedAs)
	case execution.GetState() == pb.ExecutionState_EXECUTION_STATE_DEAD_LETTER:
		err = jobFailed("job %d is a dead letter: %s", execution.JobId, execution.Error)
	case execution.GetState() == pb.ExecutionState_EXECUTION_STATE_CANCELLED:
		err = jobFailed("execution %d of job %d was cancelled", id, execution.JobId)
	}
	return id, execution.GetState() == pb.ExecutionState_EXECUTION_STATE_SUCCEEDED, err
}

func resultOf[T any](ctx context.Context, client *Client, executionID uint64) (result T, err error) {
	request := &pb.GetResultRequest{ExecutionId: executionID, Read: &pb.ReadOptions{Linearizable: true}}
	response, err := pb.NewExecutionServiceClient(client).GetResult(ctx, request)
	if err != nil {
		return resultFromError[T](err)
	}
	return decode[T](encoded{response.Result, response.Encoding})
}

// resultFromError returns the error, unless it is about a removed success whose handler returned no value.
func resultFromError[T any](err error) (result T, _ error) {
	var failure *Error
	if errors.As(err, &failure) && failure.Metadata["result"] == "none" {
		return decode[T](encoded{})
	}
	return result, err
}

func createRequest(handler string, payload any, options []Option) (*pb.CreateJobRequest, error) {
	value, err := encodePayload(payload)
	if err != nil {
		return nil, err
	}
	request := &pb.CreateJobRequest{Job: &pb.Job{Handler: handler, Payload: value.bytes, ContentType: value.contentType()}}
	for _, option := range options {
		if option == nil {
			return nil, invalid("options", "must not contain nil")
		}
		option(request)
	}
	if request.RequestId != nil {
		keepRepeatable(request.Job, payload)
	}
	if request.Job.GetKey() == "" && request.Job.GetIfWaiting() != pb.IfWaiting_IF_WAITING_UNSPECIFIED {
		return nil, invalid("key", "JobKey and IfWaiting need a key that is not empty")
	}
	if request.Job.GetRetry().GetMaxAttempts() == zeroAttempts {
		return nil, invalid("retry.max_attempts", "must be between 1, which means no retries, and %d", maxAttempts)
	}
	return request, nil
}

func encodePayload(payload any) (encoded, error) {
	value, err := encode(payload)
	if err != nil {
		return value, invalid("payload", "neither []byte, string nor JSON: %v", err)
	}
	if size := len(value.bytes); size > maxPayloadBytes {
		return value, invalid("payload", "has %d bytes, and the limit is %d: store the data elsewhere, and send its location", size, maxPayloadBytes)
	}
	return value, nil
}

// keepRepeatable escapes a JSON payload as json.Marshal does, in a call with a request id. The cluster compares its
// bytes with those of the first such call, whichever release has made that. None has sent a payload beyond the limit.
func keepRepeatable(job *pb.Job, payload any) {
	switch payload.(type) {
	case []byte, string:
	default:
		var escaped bytes.Buffer
		if json.HTMLEscape(&escaped, job.Payload); escaped.Len() <= maxPayloadBytes {
			job.Payload = escaped.Bytes()
		}
	}
}

func jobFailed(format string, values ...any) *Error {
	return &Error{Code: codes.FailedPrecondition, Reason: ErrJobFailed, Message: fmt.Sprintf(format, values...)}
}
