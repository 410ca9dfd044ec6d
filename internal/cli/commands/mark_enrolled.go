package commands

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
)

// markEnrolledTimeout limits how long "mark-enrolled" delays the start or stop of the service.
const markEnrolledTimeout = 10 * time.Second

// markEnrolledCommand runs as root before meshkv.service starts, and after it stops.
func markEnrolledCommand(service packaged.Service, settings func(name string) (agent.Settings, error)) *cobra.Command {
	return &cobra.Command{
		Use:     "mark-enrolled",
		Short:   "Keep a service that was enabled again from starting without its data directory",
		Example: "  sudo meshkv mark-enrolled",
		Hidden:  true,
		Args:    exactArgs(),
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := settings("")
			if err != nil || agent.LacksCertificate(s.DataDir) {
				return nil // the agent reports invalid settings
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), markEnrolledTimeout)
			defer cancel()
			return service.RestoreMark(ctx, s.DataDir)
		},
	}
}
