// A ledger that synod orders. docs/manual/own-ledger.md explains it.
// SYNOD_TOKEN can hold a token, and SSL_CERT_FILE can name a private CA.
package main

//go:generate go tool oapi-codegen -package api -generate types,client -o api/client.go ../../../../docs/reference/openapi.json

import (
	"context"
	"crypto/ed25519"
	"database/sql"
	"encoding/hex"
	"fmt"
	"log"
	"net/http"
	"os"
	"regexp"
	"strconv"
	"strings"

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

// submit sends the same bytes until some node says that they are ordered. It returns their height.
func submit(nodes nodeList, data []byte) int64 {
	body := api.Submission{Encoding: "hex", Transactions: []string{hex.EncodeToString(data)}}
	var answer api.Submitted
	nodes.call(&answer, func(node *api.Client) (*http.Response, error) {
		return node.PostTransactions(context.Background(), &api.PostTransactionsParams{Timeout: new(int64(5000))}, body)
	})
	return *answer.Height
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

func run(nodes nodeList, path string) {
	schema, accounts := readText("schema.sql"), readAccounts()
	db := must(sql.Open("sqlite", path+"?_pragma=busy_timeout(5000)"))
	must(db.Exec(schema))
	for _, each := range accounts {
		must(db.Exec("INSERT OR IGNORE INTO accounts VALUES (?, ?, ?)", each.name, each.key, each.balance))
	}
	for {
		var position string
		must(0, db.QueryRow("SELECT position FROM reader").Scan(&position))
		var page api.Delivery
		nodes.call(&page, func(node *api.Client) (*http.Response, error) {
			return node.Deliver(context.Background(), &api.DeliverParams{After: &position})
		})
		if !page.Current {
			log.Print("a node is cut off or behind")
		}
		tx := must(db.Begin()) // The balances, the used ids and the position change together, or not at all.
		for _, transaction := range page.Transactions {
			apply(tx, transaction.Data)
		}
		must(tx.Exec("UPDATE reader SET position = ?", page.Next))
		must(0, tx.Commit())
	}
}

func main() {
	switch args := os.Args[1:]; {
	case len(args) > 2 && args[0] == "run" && !strings.Contains(args[len(args)-1], "://"):
		run(connect(args[1:len(args)-1]), args[len(args)-1])
	case len(args) > 1 && args[0] == "send":
		nodes := connect(args[1:])
		for line := range readTransactions {
			fmt.Println("ordered in block", submit(nodes, []byte(line)))
		}
	default:
		log.Fatal("usage: ledger run URL... DATABASE, or ledger send URL... < PAYMENTS")
	}
}
