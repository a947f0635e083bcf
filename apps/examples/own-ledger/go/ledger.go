// A ledger that synod orders. docs/learn/own-ledger.md explains it.
package main

//go:generate go tool oapi-codegen -package api -generate types,client -o api/client.go ../../../../docs/reference/openapi.json

import (
	"bufio"
	"context"
	"crypto/ed25519"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"ledger/api"
	_ "modernc.org/sqlite"
)

var paymentPattern = regexp.MustCompile(`^(([a-z]{1,32}) ([a-z0-9-]{1,64}) ([a-z]{1,32}) ([0-9]{1,9})) ([0-9a-f]{128})$`)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func node(url string) *api.ClientWithResponses {
	return must(api.NewClientWithResponses(url, api.WithHTTPClient(&http.Client{Timeout: 30 * time.Second})))
}

// submit sends the same bytes until some node says that they are ordered. It returns their height.
func submit(urls []string, data []byte) int64 {
	timeout := int64(5000)
	body := api.Submission{Encoding: "hex", Transactions: []string{hex.EncodeToString(data)}}
	for ; ; time.Sleep(time.Second) {
		client := node(urls[rand.Intn(len(urls))])
		answer, err := client.PostTransactionsWithResponse(context.Background(), &api.PostTransactionsParams{Timeout: &timeout}, body)
		if err == nil && answer.JSON200 != nil {
			return *answer.JSON200.Height
		}
		var refusal api.Error
		if err == nil && json.Unmarshal(answer.Body, &refusal) == nil && refusal.Error.Retryable != nil && !*refusal.Error.Retryable {
			log.Fatal(string(answer.Body))
		}
		log.Print("not ordered yet; sending again")
	}
}

// apply applies a payment. Anybody can have any bytes ordered, so all other bytes are ignored.
func apply(tx *sql.Tx, data []byte) {
	match := paymentPattern.FindStringSubmatch(string(data))
	if match == nil {
		return
	}
	payment, signer, id, payee, amount := match[1], match[2], match[3], match[4], must(strconv.Atoi(match[5]))
	var key string
	var balance int
	err := tx.QueryRow(`SELECT key, balance FROM accounts WHERE name = ?
		AND NOT EXISTS (SELECT 1 FROM payments WHERE signer = name AND id = ?)`, signer, id).Scan(&key, &balance)
	if err == sql.ErrNoRows {
		return
	}
	if !ed25519.Verify(must(hex.DecodeString(must(key, err))), []byte("own-ledger "+payment), must(hex.DecodeString(match[6]))) {
		return
	}
	const credit = "UPDATE accounts SET balance = balance + ? WHERE name = ?"
	outcome := "refused"
	if amount <= balance && must(must(tx.Exec(credit, amount, payee)).RowsAffected()) == 1 {
		must(tx.Exec(credit, -amount, signer))
		outcome = "paid"
	}
	// A refusal uses the id too. Otherwise a replay could pay later.
	must(tx.Exec("INSERT INTO payments VALUES (?, ?, ?)", signer, id, outcome))
	fmt.Println(outcome, payment)
}

func run(url, path string) {
	db := must(sql.Open("sqlite", path+"?_pragma=busy_timeout(5000)"))
	must(db.Exec(string(must(os.ReadFile("schema.sql")))))
	for line := range strings.Lines(string(must(os.ReadFile("accounts.txt")))) {
		words := strings.Fields(line)
		must(db.Exec("INSERT OR IGNORE INTO accounts VALUES (?, ?, ?)", words[0], words[1], words[2]))
	}
	for member := node(url); ; {
		var position string
		must(0, db.QueryRow("SELECT position FROM reader").Scan(&position))
		answer, err := member.DeliverWithResponse(context.Background(), &api.DeliverParams{After: &position})
		if err == nil && answer.StatusCode()/100 == 4 {
			log.Fatal(string(answer.Body))
		}
		if err != nil || answer.JSON200 == nil || !answer.JSON200.Current {
			log.Print("the node is away, cut off or behind")
		}
		if err != nil || answer.JSON200 == nil {
			time.Sleep(time.Second)
			continue
		}
		tx := must(db.Begin()) // The balances, the used ids and the position change together, or not at all.
		for _, transaction := range answer.JSON200.Transactions {
			apply(tx, transaction.Data)
		}
		must(tx.Exec("UPDATE reader SET position = ?", answer.JSON200.Next))
		must(0, tx.Commit())
	}
}

func main() {
	switch args := os.Args[1:]; {
	case len(args) == 3 && args[0] == "run":
		run(args[1], args[2])
	case len(args) > 1 && args[0] == "send":
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			fmt.Println("ordered in block", submit(args[1:], lines.Bytes()))
		}
	default:
		log.Fatal("usage: ledger run URL DATABASE, or ledger send URL... < PAYMENTS")
	}
}
