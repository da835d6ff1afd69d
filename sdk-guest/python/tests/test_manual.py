from projects import ROOT

SOURCES = ["examples/*/plugin.py", "cli/templates/python-*/*.py", "sdk-guest/python/tests/*.py"]


def test_the_examples_of_the_manual_are_excerpts_of_source_files() -> None:
    sources = [file.read_text() for pattern in SOURCES for file in ROOT.glob(pattern)]
    blocks = (ROOT / "docs/extend/python.md").read_text().split("```python\n")[1:]
    assert blocks
    for block in blocks:
        example = block.partition("```")[0]
        assert any(example in source for source in sources), example
