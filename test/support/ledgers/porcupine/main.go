// Checks a history of reads and writes with Porcupine. Each key is one register, which begins as 0.
// The standard input has one operation a line, in JSON. Prints Ok, Illegal or Unknown (out of time).
package main

import (
	"encoding/json"
	"fmt"
	"log"
	"os"
	"time"

	"github.com/anishathalye/porcupine"
)

type operation struct {
	Key          string
	IsWrite      bool
	Value        int
	Call, Return int64
}

func byKey(history []porcupine.Operation) (parts [][]porcupine.Operation) {
	keys := map[string][]porcupine.Operation{}
	for _, each := range history {
		key := each.Input.(operation).Key
		keys[key] = append(keys[key], each)
	}
	for _, part := range keys {
		parts = append(parts, part)
	}
	return parts
}

func main() {
	registers := porcupine.Model{
		Partition: byKey,
		Init:      func() any { return 0 },
		Step: func(state, input, _ any) (bool, any) {
			op := input.(operation)
			return op.IsWrite || op.Value == state.(int), op.Value
		},
	}
	var history []porcupine.Operation
	for decoder := json.NewDecoder(os.Stdin); decoder.More(); {
		var op operation
		if err := decoder.Decode(&op); err != nil {
			log.Fatal(err)
		}
		history = append(history, porcupine.Operation{Input: op, Call: op.Call, Return: op.Return})
	}
	fmt.Println(porcupine.CheckOperationsTimeout(registers, history, 5*time.Minute), len(history))
}
