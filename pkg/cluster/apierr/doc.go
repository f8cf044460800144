// Package apierr classifies the errors of requests to the API server, so that callers can decide
// whether to try again. Package outcome does the same for calls to the CSI driver.
package apierr
