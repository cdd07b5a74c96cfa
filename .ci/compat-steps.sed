# Upgrade steps that `.ci/run compat` applies to the last release's manual before it runs that. A page's snippets are one
# program, so an entry in compat-exceptions.txt for a removed name would leave the whole page untested. A release empties
# the list.
#
# Above each step, a comment says what users gain. docs/upgrade.md has the same step.

# Tenants replace WithGroupLimit: they take turns at any backlog, and one tenant can use all workers.
s/, queue\.WithGroupLimit(3))/)/
