package helptext

import (
	"testing"

	"github.com/spf13/pflag"
)

func TestExamplesStayValidShell(t *testing.T) {
	const script = `  kv put a/b c   # fits
  kv put a/b c   # a comment that's long
  kv sync dir --check 'test -f a # b' --all
  echo '{"a":
    "b"}' | kv txn --timeout 10s locks`
	const want = `  kv put a/b c   # fits
  # a comment that's long
  kv put a/b c
  kv sync dir --check \
      'test -f a # b' \
      --all
  echo '{"a":
    "b"}' | kv txn \
      --timeout 10s locks
`
	if got := examples(script, 28); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestBooleanFlagsShowNoValue(t *testing.T) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.BoolP("all", "a", false, "everything")
	flags.Bool("wait", true, "block")
	const want = "  -a, --all    everything\n      --wait   block (default true)\n"
	if got := usages(flags, 80); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
