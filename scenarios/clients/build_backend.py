"""Packs kvclient.py for pip (PEP 517). Programs that use the client do not need this file.

mypy reads the types of an installed package with py.typed, but not those of a lone module. So the wheel contains
kvclient.py as kvclient/__init__.py. Unlike setuptools, this backend needs no download and writes nothing to this
folder, which is read-only among the installed examples.
"""
import base64
import hashlib
import io
import re
import tarfile
import zipfile
from pathlib import Path

FOLDER = Path(__file__).parent
# Python 3.9 has no TOML parser, so this reads only the lines of the form: name = "text"
PROJECT = dict(re.findall(r'^([\w-]+) = "(.*)"$', (FOLDER / "pyproject.toml").read_text("utf-8"), re.MULTILINE))
RELEASE = f"{PROJECT['name'].replace('-', '_')}-{PROJECT['version']}"
METADATA = f"""\
Metadata-Version: 2.2
Name: {PROJECT['name']}
Version: {PROJECT['version']}
Summary: {PROJECT['description']}
Requires-Python: {PROJECT['requires-python']}
""".encode()
WHEEL = b"""\
Wheel-Version: 1.0
Generator: kvserver
Root-Is-Purelib: true
Tag: py3-none-any
"""


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    """Writes the wheel, and returns its file name."""
    info = f"{RELEASE}.dist-info"
    files = {
        "kvclient/__init__.py": (FOLDER / "kvclient.py").read_bytes(),
        "kvclient/py.typed": b"",
        f"{info}/METADATA": METADATA,
        f"{info}/WHEEL": WHEEL,
    }
    record = ""
    for path, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
        record += f"{path},sha256={digest},{len(data)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    name = f"{RELEASE}-py3-none-any.whl"
    with zipfile.ZipFile(Path(wheel_directory, name), "w") as archive:
        for path, data in files.items():
            member = zipfile.ZipInfo(path)
            member.external_attr = 0o100644 << 16  # a regular file that all users can read
            archive.writestr(member, data, zipfile.ZIP_DEFLATED)
    return name


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    """Writes the source archive, and returns its file name."""
    files = {path: (FOLDER / path).read_bytes() for path in ("build_backend.py", "kvclient.py", "pyproject.toml")}
    files["PKG-INFO"] = METADATA

    name = f"{RELEASE}.tar.gz"
    with tarfile.open(Path(sdist_directory, name), "w:gz") as archive:
        for path, data in files.items():
            member = tarfile.TarInfo(f"{RELEASE}/{path}")
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return name
