"""The changes that an operator makes to credentials, as the manual describes them, and some that must be refused."""

import random
from collections.abc import Callable

from cryptography import x509
from cryptography.hazmat.primitives import serialization

from raftsched.cli.certs import signing
from tests.cluster.commands import command
from tests.cluster.rotation import probes
from tests.cluster.rotation.deployment import Deployment, Holder, replace_file
from tests.cluster.rotation.probes import KeyPair
from tests.waiting import until


class Steps:
    """Each public step makes its random choices, changes the deployment and its model, and prints what it does.

    A rotation takes several steps, so that other changes happen in the middle of it.
    """

    def __init__(self, deployment: Deployment, chance: random.Random) -> None:
        self._deployment = deployment
        self._chance = chance
        self._ca_phase = 0
        # A certificate from the CA that the present rotation will retire.
        self._outgoing: KeyPair | None = None
        self._names = 0

    def shuffled_round(self, extra: int) -> list[Callable[[], None]]:
        """Returns every kind of step, with a whole rotation of the CA and of the secret, and `extra` further steps."""
        single = [self.renew, self.spoil_file, self.replace_token, self.revoke, self.restart]
        steps = [*single, *self._chance.choices(single, k=extra)]
        steps += 2 * [self.change_mode] + 3 * [self.advance_ca_rotation]
        steps += 2 * [self.advance_secret_rotation] if self._deployment.secrets else []
        return self._chance.sample(steps, len(steps))

    def _any_node(self) -> int:
        return self._chance.choice(list(self._deployment.cluster.nodes))

    def _deploy_everywhere(self) -> None:
        numbers = list(self._deployment.cluster.nodes)
        for number in self._chance.sample(numbers, len(numbers)):
            self._deployment.deploy(number)

    # --- files

    def renew(self) -> None:
        number = self._any_node()
        print(f"renew node {number}")
        self._deployment.run_certs("renew", f"node-{number}")
        self._deployment.deploy(number)

    def spoil_file(self) -> None:
        """Gives a node a file that cannot work. It stays until the node's next deployment."""
        deployment, number = self._deployment, self._any_node()
        kind, (name, content) = self._chance.choice(list(self._bad_files(number).items()))
        print(f"give node {number} {kind}")
        if number in deployment.spoiled:
            deployment.deploy(number)
        replace_file(deployment.node_directory(number) / name, content)
        deployment.spoiled[number] = name
        deployment.reload(number)
        until(lambda: name in deployment.file_warnings(number), f"node {number} names {name} in a warning")

    def _bad_files(self, number: int) -> dict[str, tuple[str, bytes]]:
        certs, name = self._deployment.certs, f"node-{number}.pem"
        good, pem = (certs / name).read_bytes(), serialization.Encoding.PEM
        request = signing.request_of(x509.load_pem_x509_certificate(good))
        ca = signing.SigningCa(
            x509.load_pem_x509_certificate((certs / "authority.pem").read_bytes()),
            serialization.load_pem_private_key((certs / "authority.key").read_bytes(), None),
        )

        def signed(*, days: int = 1, host: str = "127.0.0.1", is_node: bool = True) -> tuple[str, bytes]:
            changed = signing.CertificateRequest(
                request.subject, request.public_key, [signing.host_name(host)], is_node
            )
            return name, ca.sign(changed, days).public_bytes(pem)

        files = {
            "an expired certificate": signed(days=0),
            "a certificate for another host": signed(host="elsewhere.invalid"),
            "a client's certificate": signed(is_node=False),
            "a certificate for another key": (name, (certs / f"node-{number % 3 + 1}.pem").read_bytes()),
            "half a certificate": (name, good[: len(good) // 2]),
            "a certificate from an unknown CA": (name, signing.new_ca(1).sign(request, 1).public_bytes(pem)),
            "an unknown CA": ("authority.pem", signing.new_ca(1).certificate.public_bytes(pem)),
        }
        return files | ({"a short secret": ("cluster.secret", b"short")} if self._deployment.secrets else {})

    def advance_ca_rotation(self) -> None:
        deployment = self._deployment
        arguments = (("init", "--next"), ("renew",), ("retire",))[self._ca_phase]
        print("certs", *arguments)
        if self._ca_phase == 0:
            self._outgoing = KeyPair.read(deployment.certs, "node-1")
        deployment.run_certs(*arguments)
        deployment.reconnect()
        self._deploy_everywhere()
        self._ca_phase = (self._ca_phase + 1) % 3
        for number in deployment.cluster.nodes:
            if self._ca_phase == 0:
                until(lambda n=number: not deployment.admits_certificate(n, self._outgoing), "the old CA is refused")
            else:
                until(lambda n=number: deployment.admits_certificate(n, self._outgoing), "the old CA is still trusted")
        if self._ca_phase == 0:
            deployment.retired_pairs.append(self._outgoing)

    def advance_secret_rotation(self) -> None:
        deployment = self._deployment
        if len(deployment.secrets) == 1:
            print("add a cluster secret")
            deployment.secrets.append(command("certs", "secret").output.strip())
            self._deploy_everywhere()
            return
        print("remove the old cluster secret")
        deployment.retire(old := deployment.secrets.pop(0))
        self._deploy_everywhere()
        for address in deployment.cluster.addresses.values():
            until(lambda at=address: not probes.authenticates_as_peer(at, deployment.retired[old]), "it is refused")

    # --- grants

    def _any_holder(self) -> Holder:
        return self._chance.choice(list(self._deployment.holders.values()))

    def _create_token(self, holder: Holder, name: str, *options: str) -> str:
        return self._deployment.run_as_admin("token", "create", name, *holder.role_options, *options).stdout.strip()

    def replace_token(self) -> None:
        deployment, holder = self._deployment, self._any_holder()
        overlap = self._chance.choice([None, "1s", "1h"])
        print(f"replace {holder.name}, overlap {overlap}")
        earlier = [*holder.overlapping, holder.token]
        if overlap == "1h":
            holder.use(self._create_token(holder, holder.name, "--replace", "--overlap=1h"))
            holder.overlapping = earlier
            return
        with deployment.load.calling:
            holder.use(self._create_token(holder, holder.name, "--replace", *(["--overlap=1s"] if overlap else [])))
        holder.overlapping = []
        deployment.retire(*earlier)
        for number in deployment.cluster.nodes if overlap else ():
            until(
                lambda n=number: set(deployment.grant_names(n, earlier)) <= {probes.REFUSED, probes.NO_GRANT},
                "the overlap has ended",
            )

    def revoke(self) -> None:
        """Moves a holder to a grant with a new name, and revokes the old grant. Then tries what must be refused."""
        holder = self._any_holder()
        print(f"revoke {holder.name}")
        self._names += 1
        old_name, earlier = holder.name, [*holder.overlapping, holder.token]
        holder.name, holder.overlapping = f"{holder.role}-{self._names}", []
        holder.use(self._create_token(holder, holder.name))
        self._deployment.run_as_admin("token", "revoke", old_name)
        self._deployment.retire(*earlier)
        self._register_retired_token()
        if self._deployment.mode == "enforce":
            last_admin = self._deployment.holders["admin"].name
            refusal = self._deployment.run_as_admin("token", "revoke", last_admin, succeeds=False)
            assert "lock everybody out" in refusal.output

    def _register_retired_token(self) -> None:
        """Does what a deployment script does that still has a revoked token."""
        deployment = self._deployment
        file = deployment.files.path / "retired.token"
        file.write_text(self._chance.choice([secret for secret in deployment.retired if secret.startswith("rst_")]))
        arguments = ["token", "create", "again", "--role=admin", "--replace", f"--from-file={file}"]
        assert "make a new token" in deployment.run_as_admin(*arguments, succeeds=False).output

    def change_mode(self) -> None:
        deployment = self._deployment
        deployment.mode = self._chance.choice(["open", "observe"]) if deployment.mode == "enforce" else "enforce"
        print("auth", deployment.mode)
        if deployment.mode == "observe":
            # `auth observe` never relaxes a cluster that enforces roles.
            deployment.run_as_admin("auth", "open")
        deployment.run_as_admin("auth", deployment.mode)

    # --- processes

    def restart(self) -> None:
        """Restarts a node, gracefully or not, or kills and restarts all. A node starts only with good files."""
        deployment, how = self._deployment, self._chance.choice(["terminate", "kill", "kill all"])
        numbers = list(deployment.cluster.nodes) if how == "kill all" else [self._any_node()]
        print(how, *numbers)
        for number in sorted(deployment.spoiled.keys() & numbers):
            deployment.deploy(number)
        nodes = [deployment.cluster.nodes[number] for number in numbers]
        for node in nodes:
            if how == "terminate":
                assert node.terminate() == 0
            else:
                node.kill()
        for node in nodes:
            node.start()
        deployment.cluster.wait_serving()
