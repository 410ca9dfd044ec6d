package commands

import (
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
)

// longList is the number of nodes above which a report starts with a summary.
const longList = 20

// A memberFilter is the value of --filter: glob patterns that a member must all match.
// The empty filter matches every member.
type memberFilter []string

// addFlag defines --filter on cmd. The argument action says what cmd does with the matching members.
func (f *memberFilter) addFlag(cmd *cobra.Command, action string) {
	cmd.Flags().Var(f, "filter", action+" only the members whose name, status, zone or role matches this glob pattern; with a comma-separated list, each pattern must match")
	disableEnv(cmd, "filter")
}

// Set implements pflag.Value.
func (f *memberFilter) Set(list string) error {
	for pattern := range strings.SplitSeq(list, ",") {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return fmt.Errorf("%q is not a glob pattern, such as failed or 'web-*'", pattern)
		}
		*f = append(*f, pattern)
	}
	return nil
}

// String implements pflag.Value.
func (f *memberFilter) String() string { return strings.Join(*f, ",") }

// Type implements pflag.Value.
func (f *memberFilter) Type() string { return "patterns" }

func (f *memberFilter) matches(m client.Member) bool {
	fields := append([]string{m.Name, string(m.Status), m.Zone}, m.Roles...)
	for _, pattern := range *f {
		if !slices.ContainsFunc(fields, func(field string) bool {
			ok, _ := path.Match(pattern, field) // Set has validated the pattern
			return ok
		}) {
			return false
		}
	}
	return true
}
