# shellcheck shell=bash
# Gets the programs that the stages of .ci/run need, which sources this file. Only this file installs packages on the machine.
#
# A function does nothing if its programs are there. Otherwise it gets them if it runs as root on Debian or in GitHub
# Actions, and elsewhere fails with what to install.

# Updates the package lists, or fails with the message where packages cannot be installed.
need_apt() {
	if [[ $(id -u) != 0 && ${GITHUB_ACTIONS:-} != true ]] || ! command -v apt-get >/dev/null; then
		echo "$1" >&2
		return 1
	fi
	apt_as_root update
}

apt_as_root() {
	local command=(env DEBIAN_FRONTEND=noninteractive apt-get -q "$@")
	if [[ $(id -u) == 0 ]]; then
		"${command[@]}"
	else
		sudo "${command[@]}"
	fi
}

# install_packages MESSAGE PACKAGE... installs Debian packages.
install_packages() {
	need_apt "$1"
	apt_as_root install -y --no-install-recommends "${@:2}"
}

# unpack PACKAGE... puts Debian packages into the directory $unpacked, until the stage ends.
unpack() {
	if [[ -z ${unpacked:-} ]]; then
		unpacked=$(mktemp -d)
		trap 'rm -rf "$unpacked"' EXIT
		chmod 755 "$unpacked" # root runs the databases as another user
	fi
	local file
	(cd "$unpacked" && apt-get download -q "$@")
	for file in "$unpacked"/*.deb; do
		dpkg-deb -x "$file" "$unpacked"
		rm "$file"
	done
}

# unpack_server MESSAGE PACKAGE unpacks a package and the dependencies that the machine lacks. Installing the package
# would start its server.
unpack_server() {
	need_apt "$1"
	local packages
	packages=$(apt-get install --simulate --reinstall --no-install-recommends "$2" | awk '$1 == "Inst" { print $2 }')
	# shellcheck disable=SC2086 # one word a package
	unpack $packages
}

# wrap_unpacked PROGRAM writes a script of the same name into $unpacked, which runs the program with the unpacked libraries.
wrap_unpacked() {
	local script=$unpacked/${1##*/} libraries
	libraries=lib/$(uname -m)-linux-gnu
	printf '#!/bin/sh\nLD_LIBRARY_PATH=%s exec %s "$@"\n' "$unpacked/usr/$libraries:$unpacked/$libraries" "$1" >"$script"
	chmod 755 "$script"
}

need_nginx() {
	[[ -n ${NGINX:-} ]] || command -v nginx >/dev/null && return
	unpack_server 'this stage needs nginx: set NGINX to its program' nginx
	export NGINX=$unpacked/usr/sbin/nginx
}

# need_prometheus PROGRAM puts a program of Prometheus into the PATH.
need_prometheus() {
	command -v "$1" >/dev/null && return
	unpack_server "this stage needs $1: install prometheus" prometheus
	PATH=$unpacked/usr/bin:$PATH
}

need_haproxy() {
	[[ -n ${HAPROXY:-} ]] || command -v haproxy >/dev/null && return
	unpack_server 'this stage needs HAProxy: set HAPROXY to its program' haproxy
	wrap_unpacked "$unpacked/usr/sbin/haproxy"
	export HAPROXY=$unpacked/haproxy
	"$HAPROXY" -v
}

need_postgresql() {
	[[ -n ${POSTGRES:-} ]] || command -v postgres /usr/lib/postgresql/*/bin/postgres >/dev/null && return
	unpack_server 'this stage needs PostgreSQL: set POSTGRES to its server program, beside which is initdb' postgresql
	wrap_unpacked "$unpacked"/usr/lib/postgresql/*/bin/initdb
	wrap_unpacked "$unpacked"/usr/lib/postgresql/*/bin/postgres
	export POSTGRES=$unpacked/postgres
	"$POSTGRES" --version
}

need_mariadb() {
	[[ -n ${MARIADBD:-} ]] || command -v mariadbd /usr/sbin/mariadbd >/dev/null && return
	unpack_server 'this stage needs MariaDB: set MARIADBD to its server program' mariadb-server-core
	wrap_unpacked "$unpacked/usr/sbin/mariadbd"
	export MARIADBD=$unpacked/mariadbd
	"$MARIADBD" --no-defaults --version
}

need_redis() {
	[[ -n ${REDIS_SERVER:-} ]] || command -v redis-server >/dev/null && return
	unpack_server 'this stage needs Redis: set REDIS_SERVER to its server program' redis-server
	# The program is a link to a file of redis-tools, which is not unpacked if the machine has it.
	[[ -e $unpacked/usr/bin/redis-server ]] || unpack redis-tools
	wrap_unpacked "$unpacked/usr/bin/redis-server"
	export REDIS_SERVER=$unpacked/redis-server
	"$REDIS_SERVER" --version
}

# The peers of the Python client in interop/bench.
need_redis_clients() {
	local module missing=()
	for module in celery hiredis redis rq; do
		/usr/bin/python3 -c "import $module" 2>/dev/null || missing+=("python3-$module")
	done
	((${#missing[@]} > 0)) || return 0
	install_packages "the tests of the benchmark need Debian's packages: install ${missing[*]}" "${missing[@]}"
}

# For examples/polyglot and the agent's manual.
need_languages() {
	command -v curl >/dev/null && command -v python3 >/dev/null && command -v node >/dev/null && return
	install_packages 'the examples in other languages need curl, python3 and node' curl python3 nodejs
}

# For interop/agent. PyPy is Debian's only Python 3.9, the oldest that the client supports.
need_agent_test_programs() {
	local missing=()
	/usr/bin/python3 -c 'import aiohttp' 2>/dev/null || missing+=(python3-aiohttp)
	command -v pypy3 >/dev/null || missing+=(pypy3)
	command -v ip >/dev/null || missing+=(iproute2)
	command -v openssl >/dev/null || missing+=(openssl)
	((${#missing[@]} > 0)) || return 0
	install_packages "the tests of the agent need Debian's packages: install ${missing[*]}" "${missing[@]}"
}

# interop/agent makes network namespaces without root, which Ubuntu forbids. This changes only a runner that lasts for one job.
need_user_namespaces() {
	[[ ${RUNNER_ENVIRONMENT:-} == github-hosted ]] || return 0
	sudo sysctl --ignore kernel.apparmor_restrict_unprivileged_userns=0
}

# For the tests of the main module.
need_test_programs() {
	need_languages
	command -v jq >/dev/null || install_packages "the manual's scripts need jq: install it" jq
	command -v systemd-analyze >/dev/null && return
	install_packages 'the test of the unit needs systemd-analyze: install systemd' systemd
}

need_rpm() {
	command -v rpm >/dev/null && return
	install_packages 'this stage needs rpm: install it' rpm
}

need_shellcheck() {
	command -v shellcheck >/dev/null && return
	install_packages 'this stage needs shellcheck: install it' shellcheck
}

need_client_tools() {
	local module missing=()
	for module in aiohttp build flake8 mypy pip setuptools wheel; do
		/usr/bin/python3 -c "import $module" 2>/dev/null || missing+=("python3-$module")
	done
	[[ -x /usr/bin/eslint ]] || missing+=(eslint)
	[[ -x /usr/bin/tsc ]] || missing+=(node-typescript)
	command -v npm >/dev/null || missing+=(npm)
	((${#missing[@]} > 0)) || return 0
	install_packages "the checks of the clients need Debian's packages: install ${missing[*]}" "${missing[@]}"
}

# The race detector links C. A machine without a compiler gets one if it can.
need_compiler() {
	command -v "${CC:-cc}" >/dev/null && return
	command -v gcc >/dev/null && return
	install_packages 'the race detector needs a C compiler: install gcc' gcc libc6-dev
}

need_chromium() {
	command -v chromium >/dev/null && return
	install_packages 'the tests of the console need a browser: install chromium' chromium fonts-dejavu-core
}

need_old_etcd() {
	[[ -n ${OLD_ETCD:-} ]] && return
	unpack_server 'this stage needs etcd 3.4: set OLD_ETCD to its program' etcd-server
	OLD_ETCD=$unpacked/usr/bin/etcd
}

# Sets node_types to the directory with Node's type declarations. Debian has them in its nodejs, which must not replace a
# Node from elsewhere.
need_node_types() {
	node_types=/usr/share/nodejs/@types
	[[ -d $node_types/node ]] && return
	local version
	need_apt "tsc needs $node_types/node"
	version=$(apt-cache madison nodejs | awk '/dfsg/ && !found { found = $3 } END { print found }')
	unpack "nodejs=$version"
	node_types=$unpacked$node_types
}
