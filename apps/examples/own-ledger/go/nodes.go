// Calls a firm's nodes, and fails over between them. docs/manual/own-ledger.md#fail-over-to-a-second-node explains it.
//
// Each node has a goroutine, and the goroutines take turns at one queue of requests. So a silent node blocks only its
// own goroutine.

package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"ledger/api"
)

type request func(node *api.Client) (*http.Response, error)

type pendingCall struct {
	send     request
	answer   chan []byte
	isDone   atomic.Bool
	refusals atomic.Int32
}

type nodeList struct {
	urls  []string
	queue chan *pendingCall
}

func connect(urls []string) nodeList {
	nodes := nodeList{urls, make(chan *pendingCall)}
	// A node answers within five seconds, if only with an empty page or an error.
	timeout := api.WithHTTPClient(&http.Client{Timeout: 10 * time.Second})
	for _, url := range urls {
		go nodes.sendCalls(must(api.NewClient(url, timeout, api.WithRequestEditorFn(addToken))))
	}
	return nodes
}

func addToken(_ context.Context, request *http.Request) error {
	if token := os.Getenv("SYNOD_TOKEN"); token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	return nil
}

// call reads the first 200 into answer. After each second without one, a further node gets the same request.
func (nodes nodeList) call(answer any, send request) {
	call := &pendingCall{send: send, answer: make(chan []byte, 1)}
	for copies := 0; ; copies++ {
		if copies < len(nodes.urls) {
			go nodes.enqueue(call)
		}
		select {
		case body := <-call.answer:
			must(0, json.Unmarshal(body, answer))
			return
		case <-time.After(time.Second):
		}
	}
}

func (nodes nodeList) enqueue(call *pendingCall) { nodes.queue <- call }

// sendCalls sends calls to one node, and puts those that fail back. It exits with code 2 if all nodes refuse a call.
func (nodes nodeList) sendCalls(node *api.Client) {
	var lastRefused *pendingCall
	for call := range nodes.queue {
		if call.isDone.Load() {
			continue
		}
		status, body := readAnswer(call.send(node))
		if status == 200 && json.Valid(body) {
			if !call.isDone.Swap(true) {
				call.answer <- body
			}
			continue
		}

		log.Printf("%s %d %s", node.Server, status, body)
		if isFinal(status, body) && call != lastRefused {
			lastRefused = call
			if int(call.refusals.Add(1)) == len(nodes.urls) {
				os.Exit(2)
			}
		}
		go nodes.enqueue(call)
		time.Sleep(500 * time.Millisecond)
	}
}

// readAnswer returns the status and the body. The status is 0 if no whole answer has come.
func readAnswer(answer *http.Response, err error) (int, []byte) {
	if err != nil {
		return 0, []byte(err.Error())
	}
	defer answer.Body.Close()
	body, err := io.ReadAll(answer.Body)
	if err != nil {
		return 0, []byte(err.Error())
	}
	return answer.StatusCode, body
}

// isFinal is true if a retry at the same node cannot help. Only the errors of a submission have the field `retryable`.
func isFinal(status int, body []byte) bool {
	var refusal api.Error
	if json.Unmarshal(body, &refusal) == nil && refusal.Error.Retryable != nil {
		return !*refusal.Error.Retryable
	}
	return status/100 == 4 && status != 408 && status != 429
}
