package commands

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/meshkv/meshkv/client"
	"github.com/meshkv/meshkv/internal/base/usererr"
	"github.com/meshkv/meshkv/internal/cli/agent"
	"github.com/meshkv/meshkv/internal/cli/packaged"
)

// markEnrolledTimeout limits how long "mark-enrolled" delays the start or stop of the service.
const markEnrolledTimeout = 10 * time.Second

// markEnrolledCommand runs as root before meshkv.service starts, and after it stops. The unit ignores
// all of its errors except a conflict, which means that the data disk is not mounted.
func markEnrolledCommand(service packaged.Service, settings func(name string) (agent.Settings, error)) *cobra.Command {
	return &cobra.Command{
		Use:     "mark-enrolled",
		Short:   "Keep the service from starting without its data directory",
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
			if agent.HasNode(s.DataDir) {
				return service.RestoreMark(ctx, s.DataDir)
			}
			if err = service.CheckRecordedDisk(ctx); errors.Is(err, packaged.ErrDiskMissing) {
				return usererr.Advised(&usererr.Error{Text: err.Error(), Cause: client.ErrConflict})
			}
			return err
		},
	}
}
