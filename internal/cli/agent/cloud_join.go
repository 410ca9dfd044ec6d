package agent

import (
	"encoding/csv"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"
)

// cloudQuery matches a query for Consul's cloud auto-join, such as "provider=aws tag_key=role".
var cloudQuery = regexp.MustCompile(`provider\s*=`)

// redactedQuery replaces a cloud query. It remains a seed that never answers, because a node without
// seeds would consider itself a whole cluster. The space keeps a restarted node from remembering it.
const redactedQuery = "provider=... (redacted)"

// A joinFlag is the value of --join. It redacts a cloud query, which may contain
// credentials, because errors, the status and the debug archive all quote the seeds.
type joinFlag struct{ pflag.Value }

// redactCloudQueries turns the empty list flag f into a joinFlag.
func redactCloudQueries(f *pflag.Flag) {
	f.Value = joinFlag{f.Value}
	f.DefValue = "" // pflag omits the default "[]" from the help only for its own types
}

func (f joinFlag) Set(list string) error {
	if !cloudQuery.MatchString(list) {
		return f.Value.Set(list)
	}
	r := csv.NewReader(strings.NewReader(list))
	r.LazyQuotes = true // a query may quote its values
	entries, err := r.Read()
	if err != nil {
		return err
	}
	// Commas split a query too. A part without "=" cannot be told from a host name, unless it is in quotes.
	quotes := 0
	for i, entry := range entries {
		token := ""
		if before, host, ok := strings.Cut(strings.TrimSpace(entry), "@"); ok && isBareToken(before) {
			token, entry = before+"@", host // without its join token, the node would start unsecured
		}
		if quotes%2 == 1 || strings.ContainsAny(entry, `=",`) {
			entries[i] = token + redactedQuery
		}
		quotes += strings.Count(entry, `"`) - strings.Count(entry, `\"`)
	}
	return f.Value.Set(strings.Join(slices.Compact(entries), ","))
}

// joinWarnings returns a warning if --join has a cloud query.
func (s *Settings) joinWarnings() []string {
	if !slices.ContainsFunc(s.Join, cloudQuery.MatchString) {
		return nil
	}
	return []string{"--join: meshkv does not support Consul's cloud auto-join (provider=...); list the addresses of some nodes, or a DNS name that resolves to them"}
}
