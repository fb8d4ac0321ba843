"""WorkflowService: validates and creates workflows, acts on a whole workflow, and reports its runs."""
