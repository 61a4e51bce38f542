package main

import (
	"fmt"

	"github.com/anishathalye/porcupine"
)

// The state of one key.
type register struct {
	there bool
	value string
	index uint64 // ModifyIndex; 0 until a get has shown it
}

// is returns whether a register can have this value and index.
func (state register) is(value *string, index uint64) bool {
	if value == nil || !state.there {
		return value == nil && !state.there
	}
	return state.value == *value && (state.index == 0 || state.index == index)
}

// A register with compare-and-set. Every value is written once, so that it identifies its write, as the index does.
var model = porcupine.Model{
	Init: func() any { return register{} },
	Step: func(state, input, _ any) (bool, any) {
		return step(state.(register), input.(operation))
	},
	Partition: func(history []porcupine.Operation) [][]porcupine.Operation {
		var order []string
		keys := map[string][]porcupine.Operation{}
		for _, one := range history {
			key := one.Input.(operation).Key
			if len(keys[key]) == 0 {
				order = append(order, key)
			}
			keys[key] = append(keys[key], one)
		}
		var found [][]porcupine.Operation
		for _, key := range order {
			found = append(found, keys[key])
		}
		return found
	},
	DescribeOperation: func(input, _ any) string { return input.(operation).Words },
	DescribeState: func(state any) string {
		now := state.(register)
		switch {
		case !now.there:
			return "absent"
		case now.index == 0:
			return now.value
		}
		return fmt.Sprintf("%s (index %d)", now.value, now.index)
	},
}

// step returns whether an operation can have its answer in this state, and the state afterwards.
func step(state register, one operation) (bool, register) {
	answered := one.Outcome == "ok"
	switch one.Kind {
	case "get":
		if !state.is(one.Value, one.Index) {
			return false, state
		}
		state.index = one.Index
		return true, state
	case "put":
		return true, register{there: true, value: *one.Value}
	case "delete":
		return true, register{}
	case "cas":
		matches := state.is(one.Expected, one.Index)
		if answered && matches != one.Done {
			return false, state
		}
		if matches {
			return true, register{there: true, value: *one.Value}
		}
		return true, state
	}
	panic("there is no operation " + one.Kind)
}
