package agent

import (
	"net"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/listflag"
	"github.com/meshkv/meshkv/internal/cli/remote"
)

// cloudQuery matches a query for Consul's cloud auto-join, such as "provider=aws tag_key=role".
var cloudQuery = regexp.MustCompile(`provider\s*=`)

var errCloudJoin = usererr.Usagef("--join: meshkv does not support Consul's cloud auto-join (provider=...); list the addresses of some nodes, or a DNS name that resolves to them")

// These seeds replace a cloud query.
const (
	// redactedQuery replaces a query that parses as an address. It remains a seed that never answers, because a node
	// without seeds would consider itself a whole cluster. The space keeps a restarted node from remembering it.
	redactedQuery = "provider=... (redacted)"
	// invalidQuery replaces any other query, and keeps the agent from starting. The flag cannot
	// return that error itself, because pflag would quote the value.
	invalidQuery = "provider=... (invalid)"
)

// A joinFlag is the value of --join. It redacts a cloud query, which may contain
// credentials, because errors, the status and the debug archive all quote the seeds.
type joinFlag struct{ pflag.Value }

// redactCloudQueries turns the list flag f into a joinFlag.
func redactCloudQueries(f *pflag.Flag) { f.Value = joinFlag{f.Value} }

func (f joinFlag) Set(list string) error {
	if !cloudQuery.MatchString(f.String() + list) { // a query may continue in another --join
		return f.Value.Set(list)
	}
	entries, err := listflag.Split(list)
	if err != nil { // usually a query with quoted values
		return f.Value.Set(invalidQuery)
	}
	for i, entry := range entries {
		entries[i] = redactSeed(strings.TrimSpace(entry))
	}
	return f.Value.Set(strings.Join(slices.Compact(entries), ","))
}

// redactSeed replaces an entry of --join unless it looks like an ordinary address. Commas
// split a cloud query too, and a part that is a single word cannot be told from a host name.
func redactSeed(seed string) string {
	token, host := "", seed
	if before, after, ok := strings.Cut(seed, "@"); ok && isBareToken(before) {
		token, host = before+"@", after
	}
	_, _, err := net.SplitHostPort(remote.WithPort(host, remote.MeshPort))
	switch { // the node would reject an invalid address or token, but never sees a redacted one
	case err != nil, token == "" && (strings.Contains(host, "@") || isBareToken(host) || strings.HasPrefix(host, "mkvt_")):
		return invalidQuery
	case strings.ContainsAny(seed, "=\", \n"):
		return token + redactedQuery // without its join token, the node would start unsecured
	}
	return seed
}

// CheckUnquotedQuery returns an error if the shell has split a cloud query in --join into the agent's
// positional arguments. Unlike the error for other arguments, it does not quote them.
func (s *Settings) CheckUnquotedQuery(args []string) error {
	if len(args) > 0 && slices.ContainsFunc(slices.Concat(s.Join, args), cloudQuery.MatchString) {
		return errCloudJoin
	}
	return nil
}

// joinWarnings returns a warning if --join has a cloud query with which the agent can start.
func (s *Settings) joinWarnings() []string {
	if !slices.ContainsFunc(s.Join, cloudQuery.MatchString) || slices.Contains(s.Join, invalidQuery) {
		return nil
	}
	return []string{errCloudJoin.Error()}
}
