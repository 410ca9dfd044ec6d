package services

import "github.com/meshkv/meshkv/client"

// ValidateService returns an error if no node would accept the definition.
func ValidateService(s client.Service) error {
	_, err := normalizeService(s)
	return err
}

// ValidateCheck returns an error if no node would accept the definition of a check that
// is registered by itself.
func ValidateCheck(c client.HealthCheck) error {
	_, err := normalizeCheck(c)
	return err
}
