// The sequential specifications that Porcupine checks a history against.

package main

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// The kinds of calls.
const (
	create = "create"
	cancel = "cancel"
	read   = "read"
)

// The outcomes of calls. All but unknown are also the states of a job.
const (
	absent    = "absent"
	scheduled = "scheduled"
	cancelled = "cancelled"
	unknown   = "unknown"
)

// A job has the id 0 until a response shows its id.
type job struct {
	state string
	id    uint64
}

// jobModel specifies one job. A history creates each name at most once.
var jobModel = porcupine.Model{
	Init: func() any { return job{state: absent} },
	Step: func(state, input, _ any) (bool, any) {
		return step(state.(job), input.(call))
	},
	DescribeOperation: describe,
	DescribeState:     func(state any) string { return fmt.Sprintf("%+v", state) },
}

func step(before job, c call) (bool, job) {
	after := before
	switch {
	case c.Kind == create && before.state == absent:
		after.state = scheduled
	case c.Kind == cancel && before.state == scheduled:
		after.state = cancelled
	}
	if c.Outcome == unknown {
		return true, after
	}
	if after.id == 0 {
		after.id = c.ID
	}
	return c.Outcome == after.state && c.ID == after.id, after
}

// idModel specifies one id: all responses that show the id belong to the same job. The state is that job's name.
var idModel = porcupine.Model{
	Init: func() any { return "" },
	Step: func(state, input, _ any) (bool, any) {
		name := input.(call).Job
		return state == "" || state == name, name
	},
	DescribeOperation: describe,
}

func describe(input, _ any) string {
	c := input.(call)
	text := fmt.Sprintf("node %d: %s %s -> %s", c.Node, c.Kind, c.Job, c.Outcome)
	if c.ID != 0 {
		text += fmt.Sprintf(", id %d", c.ID)
	}
	return text
}
