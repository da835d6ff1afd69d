name: python
description: Install micromamba and Python 3.15. The Python of actions/setup-python needs a later glibc than Debian 12 has.

runs:
  using: composite
  steps:
    - uses: mamba-org/setup-micromamba@v2
      with:
        init-shell: none
    - shell: bash
      run: |
        micromamba create --yes --prefix /opt/python --channel conda-forge python=3.15
        # The prefix also has programs that would hide those of the system, such as openssl.
        ln -s /opt/python/bin/python3 /usr/local/bin/python3
