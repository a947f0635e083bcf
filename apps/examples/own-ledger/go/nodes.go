// Calls a firm's nodes, and fails over between them. docs/manual/own-ledger.md#fail-over-to-a-second-node explains it.
//
// Each node has a goroutine, and the goroutines take turns at one queue of requests. So a silent node blocks only its
// own goroutine.
// A token reaches only its node: a request uses no proxy, follows no redirect, and needs TLS beyond loopback.

package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"ledger/api"
)

var (
	urlPattern      = regexp.MustCompile(`^(?i)(https?)://([a-z0-9._-]+|\[[0-9a-f:.]+\])(?::([0-9]{1,5}))?(/[\w./~%-]*)?$`)
	loopbackPattern = regexp.MustCompile(`^(?i)(localhost|\[::1\]|127(\.(25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])){3})$`)
	tokenPattern    = regexp.MustCompile(`^[!-~]*$`)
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
	token := strings.Trim(os.Getenv("SYNOD_TOKEN"), blanks)
	if small := strings.ToLower(token); strings.HasPrefix(small, "synod_") {
		token = small
	}
	addToken := api.WithRequestEditorFn(func(_ context.Context, request *http.Request) error {
		if token != "" {
			request.Header.Set("Authorization", "Bearer "+token)
		}
		return nil
	})

	nodes := nodeList{urls, make(chan *pendingCall)}
	for _, url := range urls {
		client := &http.Client{
			Transport:     transportFor(url, token),
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
			// A node answers within five seconds, if only with an empty page or an error.
			Timeout: 10 * time.Second,
		}
		go nodes.sendCalls(must(api.NewClient(strings.TrimRight(url, "/"), api.WithHTTPClient(client), addToken)))
	}
	return nodes
}

// transportFor refuses a URL at which the network could read the token. Unlike Go's default, the result has no proxy.
func transportFor(url, token string) *http.Transport {
	match := urlPattern.FindStringSubmatch(url)
	if match == nil || must(strconv.Atoi("0"+match[3])) > 65535 {
		// The message does not quote the URL, which may have a password.
		refuse("give each URL as https://HOST:PORT, without a user or a password")
	}
	if !tokenPattern.MatchString(token) {
		refuse("a token is one word in ASCII; give it without its URL")
	}
	if strings.EqualFold(match[1], "https") {
		return &http.Transport{TLSClientConfig: &tls.Config{RootCAs: trustedCertificates()}}
	}
	if token != "" && !loopbackPattern.MatchString(match[2]) && os.Getenv("SYNOD_ALLOW_HTTP") != "1" {
		refuse("%s: the network could read the token; use https://, or set SYNOD_ALLOW_HTTP=1", url)
	}
	return &http.Transport{}
}

// trustedCertificates returns the certificates in SSL_CERT_FILE, or else nil for those of the system.
func trustedCertificates() *x509.CertPool {
	path := os.Getenv("SSL_CERT_FILE")
	if path == "" {
		return nil
	}
	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM([]byte(readText(path))) {
		refuse("%s: give certificates in PEM format", path)
	}
	return pool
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
		if status == 200 && isOfNode(body) {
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

// isOfNode is true for a page of transactions, or for the answer to a submission. Another server may answer with 200 too.
func isOfNode(body []byte) bool {
	var answer struct {
		Next         *string
		Transactions []struct{}
		Height       *int64
	}
	return json.Unmarshal(body, &answer) == nil && (answer.Next != nil && answer.Transactions != nil || answer.Height != nil)
}

// isFinal is true if a retry at the same node cannot help. Only the errors of a submission have the field `retryable`.
func isFinal(status int, body []byte) bool {
	var refusal api.Error
	if json.Unmarshal(body, &refusal) == nil && refusal.Error.Retryable != nil {
		return !*refusal.Error.Retryable
	}
	return status >= 300 && status < 500 && status != 408 && status != 429
}
