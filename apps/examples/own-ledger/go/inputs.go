// Reads the ledger's files and its standard input, as editors and shells save them. inputs.py and Inputs.java agree.
//
// Two copies of a ledger that read one file differently would diverge. So a line is either understood, or stops the
// program with its number. No message quotes a line, because the line may hold a token.

package main

import (
	"bufio"
	"fmt"
	"io"
	"iter"
	"os"
	"regexp"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
)

// A byte order mark counts as a blank, because `cat` leaves one at the start of each file.
const blanks = " \t\r\n\u00a0\ufeff"

var (
	blanksPattern  = regexp.MustCompile("[" + blanks + "]+")
	accountPattern = regexp.MustCompile(`^([a-z]{1,32}) ([0-9a-fA-F]{64}) ([0-9]{1,15})$`)
	signedPattern  = regexp.MustCompile(`^(.+ )([0-9a-fA-F]{128})$`)
)

// refuse ends the program because a file, a URL or a variable is wrong, so that a restart cannot help.
func refuse(format string, values ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", values...)
	os.Exit(2)
}

// readLines yields the number and the trimmed text of each line that is not empty. A byte order mark may name UTF-16.
func readLines(file *os.File, name string) iter.Seq2[int, string] {
	return func(yield func(int, string) bool) {
		// A bufio.Scanner would stop at a line of 64 KiB.
		reader := bufio.NewReader(transform.NewReader(file, unicode.BOMOverride(unicode.UTF8.NewDecoder())))
		for number := 0; ; {
			text, err := reader.ReadString('\n')
			if err != nil && err != io.EOF {
				refuse("%s: %v", name, err)
			}
			for line := range strings.SplitSeq(strings.TrimSuffix(text, "\r\n"), "\r") {
				number++
				if strings.ContainsAny(line, "\x00\ufffd") {
					refuse("%s, line %d: not text; save it as UTF-8", name, number)
				}
				if line = strings.Trim(line, blanks); line != "" && !yield(number, line) {
					return
				}
			}
			if err == io.EOF {
				return
			}
		}
	}
}

func open(path string) *os.File {
	file, err := os.Open(path)
	if err != nil {
		refuse("%v", err)
	}
	return file
}

func readText(path string) string {
	file := open(path)
	defer file.Close()
	var text strings.Builder
	for _, line := range readLines(file, path) {
		text.WriteString(line + "\n")
	}
	return text.String()
}

type account struct{ name, key, balance string }

func readAccounts() (accounts []account) {
	file := open("accounts.txt")
	defer file.Close()
	names := map[string]bool{}
	for number, line := range readLines(file, "accounts.txt") {
		if strings.HasPrefix(line, "#") {
			continue
		}
		match := accountPattern.FindStringSubmatch(blanksPattern.ReplaceAllString(line, " "))
		if match == nil {
			refuse("accounts.txt, line %d: write a name in small letters, a key in hex, and a balance in digits", number)
		}
		names[match[1]] = true
		accounts = append(accounts, account{match[1], strings.ToLower(match[2]), match[3]})
	}
	if len(accounts) == 0 || len(names) < len(accounts) {
		refuse("accounts.txt: write each account once")
	}
	return accounts
}

// readTransactions yields the lines of standard input. A signed line gets the only spelling that the ledger applies.
func readTransactions(yield func(string) bool) {
	for _, line := range readLines(os.Stdin, "standard input") {
		if signed := signedPattern.FindStringSubmatch(blanksPattern.ReplaceAllString(line, " ")); signed != nil {
			line = signed[1] + strings.ToLower(signed[2])
		}
		if !yield(line) {
			return
		}
	}
}
