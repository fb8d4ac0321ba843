// Reads the history file that history.py writes, and divides it into parts that Porcupine can check one by one.

package main

import (
	"encoding/json"
	"fmt"
	"io"
	"math"
	"os"

	"github.com/anishathalye/porcupine"
)

// A call is one line of the file; see Call in history.py.
type call struct {
	Client   int    `json:"client"`
	Node     int    `json:"node"`
	Kind     string `json:"kind"`
	Job      string `json:"job"`
	CallNs   int64  `json:"call_ns"`
	ReturnNs int64  `json:"return_ns"`
	Outcome  string `json:"outcome"`
	ID       uint64 `json:"id"`
}

// A part holds the calls of one job or one id. A history is linearizable if each of its parts is.
type part struct {
	name       string
	model      *porcupine.Model
	operations []porcupine.Operation
}

func readHistory(path string) ([]call, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	var calls []call
	for {
		var c call
		err := decoder.Decode(&c)
		if err == io.EOF {
			return calls, nil
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", len(calls)+1, err)
		}
		if c.Job == "" || c.ReturnNs < c.CallNs || (c.Kind != create && c.Kind != cancel && c.Kind != read) {
			return nil, fmt.Errorf("line %d is no call: %+v", len(calls)+1, c)
		}
		calls = append(calls, c)
	}
}

// divide returns the parts in the order of their first lines.
func divide(calls []call) []*part {
	var parts []*part
	byName := map[string]*part{}
	add := func(name string, model *porcupine.Model, operation porcupine.Operation) {
		if byName[name] == nil {
			byName[name] = &part{name: name, model: model}
			parts = append(parts, byName[name])
		}
		byName[name].operations = append(byName[name].operations, operation)
	}
	for _, c := range calls {
		operation := porcupine.Operation{ClientId: c.Client, Input: c, Call: c.CallNs, Return: c.ReturnNs}
		if c.Outcome == unknown {
			if c.Kind == read {
				continue
			}
			// Porcupine must linearize every operation. A write that never returns can take effect at any time after
			// its call, and a position after all other operations is equivalent to no effect.
			operation.Return = math.MaxInt64
		}
		add("job "+c.Job, &jobModel, operation)
		if c.ID != 0 {
			add(fmt.Sprintf("id %d", c.ID), &idModel, operation)
		}
	}
	return parts
}
