package state

import "errors"

// Conditions that a command about users and roles can meet, or one of a user who may not give it.
var (
	ErrUserAlreadyExist     = errors.New("user already exists")
	ErrUserNotFound         = errors.New("user not found")
	ErrRoleAlreadyExist     = errors.New("role already exists")
	ErrRoleEmpty            = errors.New("role name is empty")
	ErrRoleNotFound         = errors.New("role not found")
	ErrPermissionNotGiven   = errors.New("permission not given")
	ErrPermissionDenied     = errors.New("permission denied")
	ErrRoleNotGranted       = errors.New("role is not granted to the user")
	ErrPermissionNotGranted = errors.New("permission is not granted to the role")
	ErrAuthNotEnabled       = errors.New("authentication is not enabled")

	// ErrRootUserNotExist: users can not be needed while there is no user root.
	ErrRootUserNotExist = errors.New("root user does not exist")
	// ErrRootRoleNotExist: nor while it does not have the role root.
	ErrRootRoleNotExist = errors.New("root user does not have root role")
	// ErrUserEmpty: a user is needed and none is named.
	ErrUserEmpty = errors.New("user name is empty")
	// ErrAuthFailed: the user does not exist, or the password is not his.
	ErrAuthFailed = errors.New("authentication failed")
	// ErrNoPasswordUser: the user has no password, or the hash is malformed. The text is etcd's, which sends it as it is.
	ErrNoPasswordUser = errors.New("auth: authentication failed, password was given for no password user")
	// ErrAuthOldRevision: users or roles have changed since the caller was told to be who he is.
	ErrAuthOldRevision = errors.New("revision of users and roles is old")
	// ErrInvalidAuthMgmt: the permission's range is malformed, or root would be locked out.
	ErrInvalidAuthMgmt = errors.New("invalid auth management")
)
