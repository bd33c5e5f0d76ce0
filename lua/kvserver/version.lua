return "0.12.0"
