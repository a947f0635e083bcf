// Lets the generated client get each line "OPERATION STATUS JSON" as the answer to that operation, and prints the failures.
package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"strconv"
	"strings"

	"ledger/api"
)

type answer []string

func (words answer) Do(*http.Request) (*http.Response, error) {
	status, err := strconv.Atoi(words[1])
	header := http.Header{"Content-Type": {"application/json"}}
	return &http.Response{StatusCode: status, Header: header, Body: io.NopCloser(strings.NewReader(words[2]))}, err
}

func main() {
	input, _ := io.ReadAll(os.Stdin)
	for line := range strings.Lines(string(input)) {
		words := strings.SplitN(line, " ", 3)
		client, _ := api.NewClientWithResponses("http://node", api.WithHTTPClient(answer(words)))
		method := reflect.ValueOf(client).MethodByName(strings.ToUpper(words[0][:1]) + words[0][1:] + "WithResponse")
		arguments := []reflect.Value{reflect.ValueOf(context.Background())}
		for i := 1; i < method.Type().NumIn()-1; i++ {
			arguments = append(arguments, reflect.Zero(method.Type().In(i)))
		}
		if err := method.Call(arguments)[1]; !err.IsNil() {
			fmt.Printf("%s %s: %v\n", words[0], words[1], err)
		}
	}
}
