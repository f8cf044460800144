// Package apierr says what an error of a request to the API server means for the next attempt. Package outcome does
// that for the driver.
package apierr
