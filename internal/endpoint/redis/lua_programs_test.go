//go:build integration

package redis_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/meshkv/meshkv/internal/endpoint/redis"
	"github.com/meshkv/meshkv/internal/testutil/tier"
)

// A grammar maps each symbol to its productions; see testdata/lua_grammar.txt.
type grammar map[string][]string

func readGrammar(t *testing.T) grammar {
	text, err := os.ReadFile("testdata/lua_grammar.txt")
	if err != nil {
		t.Fatal(err)
	}
	g, symbol := grammar{}, ""
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if name, rest, ok := strings.Cut(line, " ::="); ok {
			symbol, line = name, rest
		} else if line == "" || line[0] == '#' {
			continue
		}
		for production := range strings.SplitSeq(line, " | ") {
			if production = strings.TrimSpace(production); production != "" {
				g[symbol] = append(g[symbol], strings.NewReplacer("ε", "", "¶", "\n", "␣", " ").Replace(production))
			}
		}
	}
	return g
}

var reference = regexp.MustCompile(`^(\w+)(?:\*(\d+)|/(\d+))?`)

// expand writes a random derivation of symbol. The smaller the budget, the more often it
// chooses the first production, which must lead to an end.
func (g grammar) expand(out *strings.Builder, random *rand.Rand, symbol string, budget int) {
	rest := g[symbol][0]
	if budget > 0 || !strings.Contains(rest, "@") {
		rest = g[symbol][random.IntN(len(g[symbol]))]
	}
	for {
		literal, after, found := strings.Cut(rest, "@")
		if out.WriteString(literal); !found {
			return
		}
		m, count := reference.FindStringSubmatch(after), 1
		if most, _ := strconv.Atoi(m[2]); most > 0 {
			count = random.IntN(most + 1)
		} else if odds, _ := strconv.Atoi(m[3]); odds > 0 && random.IntN(odds) > 0 {
			count = 0
		}
		for range count {
			g.expand(out, random, m[1], budget-1-random.IntN(2))
		}
		rest = after[len(m[0]):]
	}
}

// Random programs have the same result as in Redis, unless they get a documented error.
func TestLuaProgramsOnRedis(t *testing.T) {
	if runtime.GOARCH != "amd64" {
		t.Skip("Redis converts numbers differently on this architecture")
	}
	t.Setenv("LC_ALL", "C") // Redis compares strings by its locale
	theirs := openWire(t, loopback(startRedisServer(t)))
	ours := openWire(t, loopback(serveLoopback(t, redis.Options{Strong: [16]bool{0: true}})))
	position := regexp.MustCompile(` script: [0-9a-f]{40}(, on @user_script:\d+\.)?`)
	eval := func(w *wire, source string) string {
		fmt.Fprintf(w, "*5\r\n$4\r\nEVAL\r\n$%d\r\n%s\r\n$1\r\n1\r\n$1\r\nk\r\n$2\r\n12\r\n", len(source), source)
		return position.ReplaceAllString(w.read(), "")
	}
	documented := regexp.MustCompile(`the script was stopped|the reply is nested|nonexistent global variable '(coroutine|loadstring|getfenv|cmsgpack|struct)'`)
	// A message may name another line of a statement, or lack a variable that Redis guesses.
	detail := regexp.MustCompile(`user_script:\d+|(?:local|upvalue|field|global) '[^']*' \((a \w+ value)\)`)
	g, seed := readGrammar(t), tier.Seed(t)
	programs, refused, failed, otherDetail, different := tier.Size(3000, 100_000), 0, 0, 0, 0
	for i := 0; i < programs && different < 100; i++ {
		var program strings.Builder
		g.expand(&program, rand.New(rand.NewPCG(seed, uint64(i))), "program", 10+i%8)
		got := eval(ours, program.String())
		if documented.MatchString(got) {
			refused++
			continue
		}
		// A collection changes where Redis stores a key that was removed and added again.
		want := eval(theirs, `collectgarbage("stop") `+program.String())
		if strings.HasPrefix(want, "-") {
			failed++
		}
		const invalid = "-ERR Error compiling script"
		switch {
		case got == want, strings.HasPrefix(got, invalid) && strings.HasPrefix(want, invalid):
		case detail.ReplaceAllString(got, "$1") == detail.ReplaceAllString(want, "$1"):
			otherDetail++
		default:
			different++
			t.Errorf("program %d:\n%s\n got %q\nwant %q", i, &program, got, want)
		}
		if i%100 == 0 {
			theirs.expect("SCRIPT FLUSH", "OK") // frees the garbage
		}
	}
	t.Logf("of %d programs, %d got a documented error, %d had another line or variable in a message, and %d failed in Redis too", programs, refused, otherDetail, failed)
	if (refused+otherDetail)*100 >= programs || failed*10 >= programs {
		t.Error("want a documented difference for less than 1%, and an error in Redis for less than 10%")
	}
}
